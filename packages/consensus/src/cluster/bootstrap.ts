/** Forms a cluster of this node alone. */

import type { CallBudget } from '../base/call-options.ts';
import { AlreadyInitializedError, TimeoutError } from '../base/errors.ts';
import type { Runtime } from '../engine/runtime.ts';
import { Wait } from '../node/wait.ts';
import { initialize, isMadeHere } from './initialize.ts';
import type { NodeInfo } from './node-info.ts';

/** Resolves when the node leads. A call that finds an earlier one under way, or given up, goes on with it. */
export async function bootstrap(runtime: Runtime, own: NodeInfo, budget: CallBudget): Promise<void> {
  const { nodeId } = runtime.host;
  try {
    await initialize(runtime, new Map([[nodeId, own]]), budget);
  } catch (error) {
    if (!(error instanceof AlreadyInitializedError && isBeingFormed(runtime))) {
      throw error;
    }
  }
  try {
    await new Wait(runtime, budget.rest).metrics(
      ({ state, currentTerm, lastApplied }) => state === 'leader' && lastApplied.term === currentTerm,
      'the first leadership',
    );
  } catch (error) {
    const outcome = 'the cluster is formed and this node goes on electing itself';
    if (error instanceof TimeoutError) {
      throw new TimeoutError('bootstrap', budget.timeoutMs, outcome);
    }
    throw budget.afterChange(error, outcome);
  }
}

/** The first membership, of this node alone, is written or about to be, and nobody has led yet. */
function isBeingFormed(runtime: Runtime): boolean {
  const { nodes } = runtime.status.membership.membership;
  const isAlone = nodes.size === 1 && nodes.has(runtime.host.nodeId);
  return isAlone && isMadeHere(runtime.host.identity.local) && runtime.appliedLogId.term === 0;
}
