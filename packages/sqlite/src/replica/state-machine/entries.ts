/** Helpers for log entries and applied state, shared by the consensus thread and the application thread. */

import { types } from 'node:util';
import type { AppliedState, Commands } from 'zlayer-consensus/ports';
import type { ApplyOutcome } from '../replica.ts';

/** Identifies snapshots that consist of a database file. */
export const SNAPSHOT_CODEC_ID = 'zlayer-sqlite/1';

/** Rejects a proposal that is not a byte array, before it reaches the log. */
export function checkEntry(entry: unknown): asserts entry is Uint8Array {
  if (types.isUint8Array(entry)) {
    return;
  }
  throw new TypeError('the proposal is not an entry of a database: use `Database.transaction` instead of `propose`');
}

/**
 * An entry to apply (envelope.ts), and the file's applied state afterwards. If `entry` is null, only the applied state
 * advances.
 */
export interface Step {
  readonly entry: Uint8Array | null;
  readonly applied: AppliedState;
}

/** The outcome of each step; `undefined` for a step without an entry. */
export type Outcomes = readonly (ApplyOutcome | undefined)[];

/** Reads all commands of one `apply` call and returns them as steps, so that they can be applied together. */
export function takeSteps(commands: Commands<Uint8Array, ApplyOutcome>): readonly Step[] {
  const steps: Step[] = [];
  for (let command = commands.next(); command !== null; command = commands.next()) {
    // A request that is not binary data becomes an empty entry, which the replica rejects.
    const entry = types.isUint8Array(command.request) ? command.request : new Uint8Array(0);
    steps.push({ entry, applied: commands.applied });
  }
  const { applied } = commands;
  const isAppliedCovered = steps.at(-1)?.applied.lastApplied.index === applied.lastApplied.index;
  return isAppliedCovered ? steps : [...steps, { entry: null, applied }];
}

export function respondAll(commands: Commands<Uint8Array, ApplyOutcome>, outcomes: Outcomes): void {
  for (const outcome of outcomes) {
    if (outcome !== undefined) {
      commands.respond(outcome);
    }
  }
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
