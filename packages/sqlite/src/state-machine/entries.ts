/** How far a node has applied the log, as the database keeps it: JSON, in which maps are lists of pairs. */
import type { AppliedState, Entry } from 'zlayer-consensus';

/** What the thread of a node and that of its database both know of the entries of the log. */

/** Of snapshots, which are database files. */
export const SNAPSHOT_CODEC_ID = 'zlayer-sqlite/1';

/** A request of another kind would stop all nodes. */
export function checkBatch(entry: unknown): asserts entry is Uint8Array {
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

export const NOTHING_APPLIED: AppliedState = {
  lastApplied: { term: 0, index: 0 },
  lastTimeMs: 0,
  membership: {
    logId: { term: 0, index: 0 },
    membership: { configs: [], nodes: new Map(), retainRemoved: false },
  },
};

export function encodeAppliedState({ lastApplied, lastTimeMs, membership }: AppliedState): Uint8Array {
  const { logId, membership: config } = membership;
  const text = JSON.stringify({ lastApplied, lastTimeMs, logId, ...config, nodes: [...config.nodes] });
  return Buffer.from(text);
}

/** Reads what `encodeAppliedState` wrote; the database is trusted as the log is. */
export function decodeAppliedState(bytes: Uint8Array): AppliedState {
  const { lastApplied, lastTimeMs, logId, nodes, ...config } = JSON.parse(Buffer.from(bytes).toString());
  return { lastApplied, lastTimeMs, membership: { logId, membership: { ...config, nodes: new Map(nodes) } } };
}
