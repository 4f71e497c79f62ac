/** Where a node reads the requests that were applied. */

import type { Runtime } from '../engine/runtime.ts';
import { AppliedRequests } from './applied-requests.ts';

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
