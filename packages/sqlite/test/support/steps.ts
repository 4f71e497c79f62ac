/** Applies log entries to a `SqliteStateMachine` without a node. */
import { msgpackCodec } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import type { Outcomes } from '../../src/replica/state-machine/entries.ts';
import type { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';

const CODEC = msgpackCodec<Uint8Array, unknown>();

/** The payload of each normal entry is one entry of a writer. The membership does not change. */
export function applyEntries(machine: SqliteStateMachine, entries: readonly Entry[]): Outcomes {
  const { membership } = machine.applied();
  return machine.applySteps(
    entries.map(({ logId, timeMs, kind, payload }) => ({
      entry: kind === 'normal' ? CODEC.decodeRequest(payload) : null,
      applied: { lastApplied: logId, lastTimeMs: timeMs, membership },
    })),
  );
}
