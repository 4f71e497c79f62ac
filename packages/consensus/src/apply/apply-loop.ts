/** The loop from the log into the state: what is applied goes to its caller, to reads, and to the snapshots. */
import type { LogIndex } from '../core/ids.ts';
import type { Host } from '../engine/host.ts';
import { FailedRequest } from '../ports/failed-request.ts';
import { Applier, type StateTaker } from './applier.ts';

/** Snapshots are built between two entries, and replace what was applied. */
interface SnapshotsOfState {
  readonly builder: StateTaker;
  onApplied(index: LogIndex): void;
}

export function applyLoop(host: Host, snapshots: () => SnapshotsOfState): Applier {
  const { group, responses, events, lookout } = host;
  return new Applier(
    {
      ...host,
      keep: (logId, response) => responses.keep(logId, response),
      taker: () => snapshots().builder,
      onResult: (logId, result, nowMs) => {
        group.proposals.settle(logId, result, nowMs);
        if (result instanceof FailedRequest) {
          events.emit({ type: 'request-failed', logId, isUndone: result.isUndone, error: result.error });
        }
      },
      onApplied: ({ index }) => {
        group.onApplied();
        snapshots().onApplied(index);
        lookout.onChange();
      },
      onFailure: host.fail,
    },
    group.applyQueue,
  );
}
