/** What a node does before it leaves: finish what it began, and hand over what others need. */

import { Deadline, NO_OPTIONS } from '../base/deadline.ts';
import { ConsensusError, MembershipError } from '../base/errors.ts';
import { voterIds } from '../core/membership/membership.ts';
import type { Runtime } from '../engine/runtime.ts';
import { Wait } from '../node/wait.ts';
import { isCoreLeader, isLiveLeader, waitUntil } from '../rpc/leadership.ts';
import type { Proposer } from '../rpc/proposer.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';

/**
 * Brings to an end what was begun, and hands leadership to another voter, so that nobody has to wait for an election.
 * Takes an election timeout at most; that it did not succeed is no reason to stay.
 */
export async function prepareShutdown(runtime: Runtime, proposer: Proposer): Promise<void> {
  const { clock, config, logger, nodeId } = runtime.context;
  const budget = new Deadline(clock, NO_OPTIONS, config.electionTimeoutMaxMs);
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

async function handOver(runtime: Runtime, budget: Deadline): Promise<void> {
  // What was proposed before is appended in this turn; a transfer would refuse it.
  await new Promise<void>((resolve) => runtime.context.timers.scheduleImmediate(resolve));
  runtime.assertRunning();
  if (runtime.status.isTransferring) {
    await transferred(runtime, budget);
  } else if (hasSuccessor(runtime)) {
    await runtime.group.changes.transfer(runtime.drains.preferredSuccessor(), budget.rest);
  } else {
    await new Wait(runtime, budget.rest).metrics(({ pendingProposals }) => pendingProposals === 0, 'proposals');
  }
}

/** Somebody hands over already: what waits for the next leader must not be left behind. */
async function transferred(runtime: Runtime, budget: Deadline): Promise<void> {
  const isOver = ({ state, currentLeader }: RaftMetrics): boolean => state !== 'leader' && currentLeader !== null;
  await new Wait(runtime, budget.rest).metrics(isOver, 'the next leader');
}

function hasSuccessor(runtime: Runtime): boolean {
  const { replication, membership, id } = runtime.metrics();
  return voterIds(membership.membership).some((voter) => voter !== id && replication?.get(voter)?.isReachable === true);
}

/** Makes a node one that the others can do without, before its process is stopped. */

const WAITS_FOR = 'the others to do without this node: a majority of them must answer and have caught up';

/** Resolves when the leader, another node by then, says that this one may be stopped. */
export async function drain(runtime: Runtime, budget: Deadline): Promise<void> {
  const { drains } = runtime;
  const { status, context } = runtime;
  const { configs } = status.membership.membership;
  if (configs.every((voters) => voters.length === 1 && voters[0] === context.nodeId)) {
    const message = `node ${context.nodeId} is the only voter: writes stop when it does. Add others before, or shut it down`;
    throw new MembershipError(message);
  }
  drains.announce();
  try {
    while (!drains.isSafe) {
      if (isCoreLeader(runtime)) {
        await transferForDrain(runtime, budget);
      } else {
        drains.begin();
        await new Wait(runtime, budget.rest).metrics(() => drains.isSafe || isCoreLeader(runtime), WAITS_FOR);
      }
    }
  } catch (error) {
    // The yes may have come at the last moment.
    if (!drains.isSafe) {
      drains.cancel();
      throw error;
    }
  }
}

/** Not before the others are well: whoever leads next must be able to go on without this node. */
async function transferForDrain(runtime: Runtime, budget: Deadline): Promise<void> {
  const { drains } = runtime;
  const { group } = runtime;
  await new Wait(runtime, budget.rest).metrics(() => !isCoreLeader(runtime) || drains.successor() !== null, WAITS_FOR);
  const successor = drains.successor();
  if (successor === null) {
    return;
  }
  try {
    await group.changes.transfer(successor, budget.rest);
  } catch (error) {
    // It did not take over in time, or somebody else hands over: the next attempt sees how things are.
    if (!ConsensusError.is(error) || !['TRANSFER', 'NOT_LEADER', 'BUSY'].includes(error.code)) {
      throw error;
    }
    await waitUntil(runtime, () => false, {
      signal: budget.signal,
      timeoutMs: runtime.context.config.heartbeatIntervalMs,
    });
  }
}
