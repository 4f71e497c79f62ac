/**
 * Compacts old revisions periodically on the leader, so that the history does not grow without bound, and finishes
 * deferred deletions.
 */
import type { Logger } from 'zlayer-consensus';
import { KEYS_PER_STEP } from '../core/check-request.ts';
import type { LeaseNode } from '../lease/lease-clock.ts';
import { FailureLog } from '../retry-policy.ts';
import type { CoordinationStateMachine } from '../state-machine/coordination-state-machine.ts';
import type { Ports } from '../system/system-ports.ts';

export interface CompactorDeps extends Pick<Ports, 'timers'> {
  readonly node: Pick<LeaseNode, 'metrics' | 'propose'>;
  readonly state: CoordinationStateMachine;
  readonly retainedRevisions: number;
  readonly retainedMs: number;
  readonly logger: Pick<Logger, 'warn'>;
}

const CHECK_INTERVAL_MS = 500;
/** Compact in small steps: each compacted revision slows a later request, and each retained one enlarges snapshots. */
const STEP = 0.1;
/** Deleting a key costs several times as much as reading it, and watches read it in the same turn of the event loop. */
const DELETIONS_PER_STEP = KEYS_PER_STEP / 4;

/** Retains the last `retainedRevisions` revisions, and those of the last `retainedMs`. Runs until the node stops. */
export function startCompactor({ node, state, timers, retainedRevisions, retainedMs, logger }: CompactorDeps): void {
  // The newest revision at each recent check, oldest first. Followers record it too, because they may become the leader.
  const recent = new Array<number>(Math.ceil(retainedMs / CHECK_INTERVAL_MS)).fill(0);
  const failures = new FailureLog(logger, 'compaction');
  const sweepFailures = new FailureLog(logger, 'finishing a large deletion');
  let isSweeping = false;
  const finishDeletions = async (): Promise<void> => {
    isSweeping = true;
    try {
      while (state.hasUnfinishedDeletion) {
        await node.propose({ type: 'sweep', keysPerStep: DELETIONS_PER_STEP }, { forward: false });
      }
      sweepFailures.succeeded();
    } catch (error) {
      sweepFailures.failed(error);
    }
    isSweeping = false;
  };
  const tick = (): void => {
    const { stopped, state: role } = node.metrics();
    if (stopped !== null) {
      return;
    }
    timers.setTimer(CHECK_INTERVAL_MS, tick);
    if (role === 'leader' && !isSweeping) {
      void finishDeletions();
    }
    const { newest, oldest } = state.revisions;
    recent.push(newest);
    const revision = Math.min(newest - retainedRevisions, recent.shift() ?? newest);
    if (role === 'leader' && revision - oldest >= STEP * retainedRevisions) {
      node.propose({ type: 'compact', revision }, { forward: false }).then(
        () => failures.succeeded(),
        (error: unknown) => failures.failed(error),
      );
    }
  };
  tick();
}
