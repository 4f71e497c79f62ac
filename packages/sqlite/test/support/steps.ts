/** Applies log entries to a `SqliteStateMachine` without a node. */
import { msgpackCodec } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import type { Outcomes } from '../../src/replica/state-machine/entries.ts';
import type { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';

const CODEC = msgpackCodec<Uint8Array, unknown>();

/** The payload of each normal entry is one entry of a writer. */
export function applyEntries(machine: SqliteStateMachine, entries: readonly Entry[]): Outcomes {
  let { membership } = machine.applied();
  return machine.applySteps(
    entries.map(({ logId, timeMs, kind, payload, membership: changed }) => {
      membership = changed === null ? membership : { logId, membership: changed };
      return {
        entry: kind === 'normal' ? CODEC.decodeRequest(payload) : null,
        applied: { lastApplied: logId, lastTimeMs: timeMs, membership },
      };
    }),
  );
}
