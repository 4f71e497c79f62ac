/** Where a node reads the requests that were applied. */
import { AppliedRequests } from '../runtime/apply/applied-requests.ts';
import type { Runtime } from '../runtime/runtime.ts';

export function logOf(runtime: Runtime): AppliedRequests {
  const { group, cache, logStore, stateMachine } = runtime.host;
  return new AppliedRequests({
    cache,
    logStore,
    reads: group.reads,
    skipped: stateMachine.skipped,
    appliedIndex: () => runtime.appliedLogId.index,
    purgedIndex: () => runtime.status.purged.index,
  });
}
