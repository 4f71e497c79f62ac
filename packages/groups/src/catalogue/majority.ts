/** The arithmetic of quorums, for decisions that count replicas or hosts. */

/** True if `count` is more than half of `total`. */
export function isMajority(count: number, total: number): boolean {
  return 2 * count > total;
}
