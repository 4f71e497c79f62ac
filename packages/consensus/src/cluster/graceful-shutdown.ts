/** What a node does before it leaves: finish what it began, and hand over what others need. */

import { CallBudget, NO_OPTIONS } from '../base/call-options.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Runtime } from '../engine/runtime.ts';
import { Wait } from '../node/wait.ts';
import { isLiveLeader } from '../rpc/leadership.ts';
import type { Proposer } from '../rpc/proposer.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/**
 * Brings to an end what was begun, and hands leadership to another voter, so that nobody has to wait for an election.
 * Takes an election timeout at most; that it did not succeed is no reason to stay.
 */
export async function depart(runtime: Runtime, proposer: Proposer): Promise<void> {
  const { clock, config, logger, nodeId } = runtime.host;
  const budget = new CallBudget(clock, NO_OPTIONS, config.electionTimeoutMaxMs);
  try {
    if (isLiveLeader(runtime)) {
      await handOver(runtime, budget);
    }
    await proposer.drain(budget);
    if (runtime.metrics().pendingProposals > 0) {
      // The next leader commits them, or not.
      await new Wait(runtime, budget.rest).metrics(({ pendingProposals }) => pendingProposals === 0, 'proposals');
    }
  } catch (error) {
    logger.warn({ nodeId, error }, 'the node leaves before it handed over all that it led');
  }
}

async function handOver(runtime: Runtime, budget: CallBudget): Promise<void> {
  // What was proposed before is appended in this turn; a transfer would refuse it.
  await new Promise<void>((resolve) => runtime.host.timers.nextTurn(resolve));
  runtime.assertRunning();
  if (runtime.status.isTransferring) {
    await transferred(runtime, budget);
  } else if (hasSuccessor(runtime)) {
    await runtime.group.changes.transfer(runtime.loops.peers.drains.preferredSuccessor(), budget.rest);
  } else {
    await new Wait(runtime, budget.rest).metrics(({ pendingProposals }) => pendingProposals === 0, 'proposals');
  }
}

/** Somebody hands over already: what waits for the next leader must not be left behind. */
async function transferred(runtime: Runtime, budget: CallBudget): Promise<void> {
  const isOver = ({ state, currentLeader }: RaftMetrics): boolean => state !== 'leader' && currentLeader !== null;
  await new Wait(runtime, budget.rest).metrics(isOver, 'the next leader');
}

function hasSuccessor(runtime: Runtime): boolean {
  const { replication, membership, id } = runtime.metrics();
  return voterIds(membership.membership).some((voter) => voter !== id && replication?.get(voter)?.isReachable === true);
}
