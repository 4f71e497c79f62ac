/**
 * Runs a durable leader and a durable learner until the process is killed. The learner is isolated repeatedly, so that
 * it must install a snapshot to catch up.
 */
import { join } from 'node:path';
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { Reporter } from '../support/reporter.ts';
import { reportingFileSystem } from '../support/reporter.ts';
import { FINISHED, type VictimTask } from '../support/victim.ts';
import { addressOf, type DurableNode, type LedgerNode, startDurableNode, whenLeading } from './durable-node.ts';
import { type LedgerKind, nextIds } from './ledger.ts';
import { proposeOne, reportEvents, untilDeposed } from './node-workload.ts';

const ROUNDS = 30;
const MATCH_INTERVAL_MS = 2;

export async function runInstallWorkload(task: VictimTask, reporter: Reporter, kind: LedgerKind): Promise<void> {
  const { directory, seed } = task;
  reporter.report('opening', 0);
  const hub = new MemHub();
  const leader = await startDurableNode({ id: 1, directory: join(directory, 'leader'), kind, hub });
  const fileSystem = reportingFileSystem(reporter);
  const learner = await startDurableNode({ id: 2, directory: join(directory, 'learner'), kind, hub, fileSystem });
  reporter.report('opened', 0);
  await formPair(leader.node);
  reporter.report('leading', 0);
  reportMatch(leader.node, reporter);
  const events = reportEvents(learner.node, reporter);
  await untilDeposed(runRounds({ hub, leader, learner }, new SeededRandom(seed), reporter));
  await learner.node.shutdown();
  await leader.node.shutdown();
  await events;
  reporter.report(FINISHED, 0);
}

/** Makes node 1 the leader and node 2 its learner, unless they are already. */
export async function formPair<Request, Response>(leader: ConsensusNode<Request, Response>): Promise<void> {
  await leader.bootstrapIfNeeded({
    peers: [leader.address],
    clusterState: () => (leader.isInitialized() ? 'existing' : 'new'),
  });
  await whenLeading(leader);
  // On a busy machine the leader may step down during the change.
  while (!leader.learnerIds().includes(2)) {
    await untilDeposed(leader.addLearner(2, addressOf(2)));
    await whenLeading(leader);
  }
}

interface Pair {
  readonly hub: MemHub;
  readonly leader: DurableNode;
  readonly learner: DurableNode;
}

/** In each round the learner receives a few proposals as entries, then many as a snapshot. */
async function runRounds(pair: Pair, random: SeededRandom, reporter: Reporter): Promise<void> {
  const { hub, leader, learner } = pair;
  let id = nextIds(leader.rows());
  const propose = async (count: number): Promise<void> => {
    const proposals: Promise<void>[] = [];
    for (let left = count; left > 0; left -= 1) {
      id += 1;
      proposals.push(proposeOne(leader.node, reporter, id));
    }
    await Promise.all(proposals);
  };
  for (let round = 0; round < ROUNDS; round += 1) {
    await propose(random.integer(1, 10));
    hub.isolate(addressOf(2));
    await propose(random.integer(45, 90));
    // Otherwise a state on disk is only flushed, and must be copied when the learner returns.
    if (random.chance(0.5)) {
      await leader.node.raft.trigger().snapshot();
    }
    hub.heal();
    await learner.node.wait().appliedIndexAtLeast(leader.node.metrics().committed.index);
    reporter.report('caught up', round);
  }
}

/** Reports the learner's match index on the leader whenever it advances. */
export function reportMatch(leader: Pick<LedgerNode, 'metrics'>, reporter: Reporter): void {
  let lastIndex = 0;
  const poll = (): void => {
    const index = leader.metrics().replication?.get(2)?.matchIndex ?? 0;
    if (index > lastIndex) {
      reporter.report('matched', index);
    }
    lastIndex = Math.max(lastIndex, index);
  };
  setInterval(poll, MATCH_INTERVAL_MS);
}
