/** What the thread of a node and that of its database both know of the entries of the log. */
import type { AppliedState, Entry } from 'zlayer-consensus';

/** Of snapshots, which are database files. */
export const SNAPSHOT_CODEC_ID = 'zlayer-sqlite/1';

/** A request of another kind would stop all nodes. */
export function checkGroup(entry: unknown): asserts entry is Uint8Array {
  if (entry instanceof Uint8Array) {
    return;
  }
  throw new TypeError('this is no group of transactions: call `transaction` of the database instead of `propose`');
}

/** How far a node is when it has applied the entry, too. */
export function appliedAfter(applied: AppliedState, { logId, timeMs, membership }: Entry): AppliedState {
  const known = membership === null ? applied.membership : { logId, membership };
  return { lastApplied: logId, lastTimeMs: timeMs, membership: known };
}
