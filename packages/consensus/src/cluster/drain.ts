/** Makes a node one that the others can do without, before its process is stopped. */

import type { CallBudget } from '../base/call-options.ts';
import { ConsensusError, MembershipError } from '../base/errors.ts';
import type { Runtime } from '../engine/runtime.ts';
import { Wait } from '../node/wait.ts';
import { isCoreLeader } from '../rpc/leadership.ts';
import { news } from '../rpc/retry.ts';

const WAITS_FOR = 'the others to do without this node: a majority of them must answer and have caught up';

/** Resolves when the leader, another node by then, says that this one may be stopped. */
export async function drain(runtime: Runtime, budget: CallBudget): Promise<void> {
  const { drains } = runtime.loops.peers;
  const { status, host } = runtime;
  const { configs } = status.membership.membership;
  if (configs.every((voters) => voters.length === 1 && voters[0] === host.nodeId)) {
    const message = `node ${host.nodeId} is the only voter: writes stop when it does. Add others before, or shut it down`;
    throw new MembershipError(message);
  }
  drains.announce();
  try {
    while (!drains.isSafe) {
      if (isCoreLeader(runtime)) {
        await handOver(runtime, budget);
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
async function handOver(runtime: Runtime, budget: CallBudget): Promise<void> {
  const { drains } = runtime.loops.peers;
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
    await news(runtime, { signal: budget.signal, ms: runtime.host.config.heartbeatIntervalMs, hasNews: () => false });
  }
}
