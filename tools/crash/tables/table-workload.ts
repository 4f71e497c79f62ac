/**
 * Runs a leader and a learner on declared tables until the process is killed. They start as a new release, and fill its
 * index while they take keyed requests. Each round has a window that is written in slices, and a snapshot for the learner.
 */
import { join } from 'node:path';
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { SLICED_CLUSTER_VERSION } from '../../../packages/lmdb/src/disk/sliced-write.ts';
import { RECORDS } from '../../../packages/lmdb/src/rows/state-key.ts';
import { CLUSTER_VERSION_RECORD, versionIn } from '../../../packages/lmdb/src/rows/stored-versions.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../nodes/durable-node.ts';
import { formPair, reportMatch } from '../nodes/install-workload.ts';
import { nextIds } from '../nodes/ledger.ts';
import { reportEvents, untilDeposed } from '../nodes/node-workload.ts';
import type { Reporter } from '../support/reporter.ts';
import { FINISHED, type VictimTask } from '../support/victim.ts';
import { reportStateSteps } from './state-reports.ts';
import { readStoredState } from './stored-state.ts';
import { REQUESTS_PER_ROUND } from './table-app.ts';
import { NODE_FOLDERS, PATIENCE_MS, startTableNode, type TableNode } from './table-node.ts';

const ROUNDS = 2;

/** The requests of a round that the learner receives as entries. It misses the others. */
const REPLICATED_REQUESTS = 45;

export async function runTableWorkload({ directory, seed }: VictimTask, reporter: Reporter): Promise<void> {
  const release = { version: await nextVersion(directory), hasShortKeys: new SeededRandom(seed).chance(0.5) };
  reporter.report('release', release.version);
  reporter.report('short keys', Number(release.hasShortKeys));
  reportStateSteps(reporter);
  const hub = new MemHub();
  const leader = await startTableNode(1, { directory, hub, release });
  const learner = await startTableNode(2, { directory, hub, release });
  reporter.report('opened', 0);
  const events = reportEvents(leader.node, reporter);
  await formPair(leader.node);
  await storeClusterVersion(leader);
  reporter.report('leading', 0);
  reportMatch(leader.node, reporter);
  await untilDeposed(runRounds({ hub, leader, learner }, reporter));
  await leader.node.wait(PATIENCE_MS).metrics(() => leader.node.requestVersion() === release.version, 'the activation');
  await learner.node.shutdown();
  await leader.node.shutdown();
  await events;
  reporter.report(FINISHED, 0);
}

/** Returns the version after the stored one, once there are rows to index. It repeats a version whose fill was interrupted. */
async function nextVersion(directory: string): Promise<number> {
  const stored = await readStoredState(join(directory, NODE_FOLDERS[0]));
  return stored?.hasCells ? stored.requestVersion + 1 : 1;
}

/** Until a new cluster has stored that version, it keeps its keys and writes its windows in the old way. */
async function storeClusterVersion({ node, readEncoded, flush }: TableNode): Promise<void> {
  const version = (): number => readEncoded((rows) => versionIn(rows.bytes(RECORDS + CLUSTER_VERSION_RECORD)));
  await node.wait(PATIENCE_MS).metrics(() => version() >= SLICED_CLUSTER_VERSION, 'the cluster version');
  await flush();
}

async function runRounds(
  { hub, leader, learner }: { readonly hub: MemHub; readonly leader: TableNode; readonly learner: TableNode },
  reporter: Reporter,
): Promise<void> {
  let lastId = nextIds(leader.rows());
  const postNext = async (): Promise<void> => {
    lastId += 1;
    const id = lastId;
    reporter.report('call propose', id);
    await leader.post(id);
    reporter.report('done propose', id);
  };
  const post = (count: number): Promise<unknown> => Promise.all(Array.from({ length: count }, postNext));
  const caughtUp = (): Promise<unknown> =>
    learner.node.wait(PATIENCE_MS).appliedIndexAtLeast(leader.node.metrics().committed.index);
  for (let round = 0; round < ROUNDS; round += 1) {
    await post(REPLICATED_REQUESTS);
    await caughtUp();
    hub.isolate(addressOf(2));
    await post(REQUESTS_PER_ROUND - REPLICATED_REQUESTS);
    const neededIndex = learner.node.metrics().lastLogIndex + 1;
    await leader.node.raft.trigger().snapshot();
    await leader.node.wait(PATIENCE_MS).metrics(({ purged }) => purged.index >= neededIndex, 'the purge');
    hub.heal();
    await caughtUp();
    reporter.report('caught up', round);
  }
}
