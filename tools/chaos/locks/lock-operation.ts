/** The history of the `locks` workload, and its checker. */

export type LockInput =
  /** Lasts from acquiring the lock until the client releases it or learns that it is lost. */
  | { readonly type: 'hold'; readonly token: number }
  /** A write to the guarded key. */
  | { readonly type: 'write'; readonly token: number }
  /** The watch delivered the write with this operation ID. */
  | { readonly type: 'seen'; readonly write: number; readonly token: number };

/** The name of both the guarded key and the lock. */
export const GUARDED = 'guarded';

/** Encodes the value of a write: its operation ID and fencing token. */
export function textOf(write: number, token: number): string {
  return `${write} ${token}`;
}

export function seenIn(value: string): Extract<LockInput, { readonly type: 'seen' }> {
  const [write, token] = value.split(' ').map(Number);
  return { type: 'seen', write: write ?? Number.NaN, token: token ?? Number.NaN };
}

/** True for events that clients observe, as opposed to requests that they send. */
export function isNotice({ type }: { readonly type: string }): boolean {
  return type === 'hold' || type === 'seen';
}

/** Counts how often the watch delivered each write, by operation ID. */
export function seenWrites(inputs: readonly ({ readonly type: string } | LockInput)[]): ReadonlyMap<number, number> {
  const times = new Map<number, number>();
  for (const input of inputs) {
    if (input.type === 'seen' && 'write' in input) {
      times.set(input.write, (times.get(input.write) ?? 0) + 1);
    }
  }
  return times;
}
