/** The addresses that a client must know. It is exempt from a check of liveness only if no member has one of them. */

/** A client asks for the members at most once per second, after a response. */
const LEARNING_MS = 2000;

export class KnownAddresses {
  readonly #known: Set<string>;
  /** The addresses of the members, each with the time of the client's first result since it became one. */
  readonly #seenAtMs = new Map<string, number>();

  constructor(endpoints: readonly string[]) {
    this.#known = new Set(endpoints);
  }

  /** Records that the client has received a result while the members had these addresses. */
  onResult(nowMs: number, members: readonly string[]): void {
    for (const address of members) {
      const seenAtMs = this.#seenAtMs.get(address) ?? nowMs;
      this.#seenAtMs.set(address, seenAtMs);
      if (nowMs - seenAtMs >= LEARNING_MS) {
        this.#known.add(address);
      }
    }
  }

  includesAny(members: readonly string[]): boolean {
    return members.some((address) => this.#known.has(address));
  }
}
