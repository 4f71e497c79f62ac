/** Helpers for log entries and applied state, shared by the consensus thread and the application thread. */
import type { AppliedState, Entry } from 'zlayer-consensus/ports';

/** Identifies snapshots that consist of a database file. */
export const SNAPSHOT_CODEC_ID = 'zlayer-sqlite/1';

/** Rejects a proposal that is not a byte array, before it reaches the log. */
export function checkBatch(entry: unknown): asserts entry is Uint8Array {
  if (entry instanceof Uint8Array) {
    return;
  }
  throw new TypeError('the proposal is not a transaction batch: use `Database.transaction` instead of `propose`');
}

/** Returns the applied state after one more entry. */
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

/** Encodes an applied state as JSON, with maps as lists of pairs. */
export function encodeAppliedState({ lastApplied, lastTimeMs, membership }: AppliedState): Uint8Array {
  const { logId, membership: config } = membership;
  const text = JSON.stringify({ lastApplied, lastTimeMs, logId, ...config, nodes: [...config.nodes] });
  return Buffer.from(text);
}

/** Decodes the output of `encodeAppliedState` without validation: the database is as trusted as the log. */
export function decodeAppliedState(bytes: Uint8Array): AppliedState {
  const { lastApplied, lastTimeMs, logId, nodes, ...config } = JSON.parse(Buffer.from(bytes).toString());
  return { lastApplied, lastTimeMs, membership: { logId, membership: { ...config, nodes: new Map(nodes) } } };
}
