/** The history of the `locks` workload, and its checker. */
import type { Operation } from 'zlayer-consensus-testing/linearizability';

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
export function isObservation({ type }: { readonly type: string }): boolean {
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

type LockOperation = Operation<LockInput, null>;
type OfType<Type extends LockInput['type']> = LockOperation & { readonly input: { readonly type: Type } };

/** Checks mutual exclusion, increasing fencing tokens and fenced writes. Returns one message per violation. */
export function checkLocks(operations: readonly LockOperation[]): readonly string[] {
  const holds = ofType(operations, 'hold');
  return [...checkHolders(holds), ...checkFence(holds, ofType(operations, 'write')), ...checkOrder(operations)];
}

function ofType<Type extends LockInput['type']>(
  operations: readonly LockOperation[],
  type: Type,
): readonly OfType<Type>[] {
  const matches = (operation: LockOperation): operation is OfType<Type> => operation.input.type === type;
  return operations.filter(matches).toSorted((a, b) => a.callAt - b.callAt);
}

/** Checks that holds do not overlap. Their times are comparable because all clients share one process. */
function checkHolders(holds: readonly OfType<'hold'>[]): readonly string[] {
  return holds.slice(1).flatMap((hold, index) => {
    const before = holds[index];
    if (before === undefined) {
      return [];
    }
    const [token, last] = [hold.input.token, before.input.token];
    const isOver = before.type === 'ok' && before.returnAt < hold.callAt;
    return [
      ...(token > last ? [] : [`the lock was granted with token ${token} after token ${last}`]),
      ...(isOver
        ? []
        : [`${hold.process} acquired the lock with token ${token} while ${before.process} held it (${last})`]),
    ];
  });
}

/** Checks that a write fails if it was issued after the lock passed to a later holder. */
function checkFence(holds: readonly OfType<'hold'>[], writes: readonly OfType<'write'>[]): readonly string[] {
  return writes.flatMap(({ type, callAt, input: { token } }) => {
    const next = holds.find((hold) => hold.input.token > token);
    const isLate = type === 'ok' && next !== undefined && next.callAt < callAt;
    return isLate ? [`a write with token ${token} was accepted after token ${next.input.token} was granted`] : [];
  });
}

/** Checks that tokens never decrease in the watch, which delivers writes in log order. */
function checkOrder(operations: readonly LockOperation[]): readonly string[] {
  const tokens = ofType(operations, 'seen').map(({ input }) => input.token);
  return tokens
    .slice(1)
    .flatMap((token, index) =>
      token < (tokens[index] ?? 0) ? [`a write with token ${token} was applied after token ${tokens[index]}`] : [],
    );
}
