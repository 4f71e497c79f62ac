/** A cluster and a client in virtual time. */
import type { TestContext } from 'node:test';
import { ConsensusClient } from '../../src/client/index.ts';
import { addressOf, Cluster, type ClusterOptions, type KvRequest, type KvResponse } from '../support/cluster.ts';
import { portsOn } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';

export interface VirtualCluster {
  readonly cluster: Cluster;
  readonly client: ConsensusClient<KvRequest, KvResponse>;
  readonly time: FakeTime;
  /** Advances the time until `work` settles. */
  readonly run: <T>(work: Promise<T>) => Promise<T>;
}

/** Nodes 1 to 3 vote, node 1 leads and node 4 is a learner. Every node responds to a query with its ID. */
export async function startVirtualCluster(
  t: TestContext,
  endpoints: readonly number[] = [1, 2, 3],
  overrides: Pick<ClusterOptions, 'adapt'> = {},
): Promise<VirtualCluster> {
  const time = new FakeTime();
  const ports = portsOn(time);
  const run = <T>(work: Promise<T>): Promise<T> => time.run(work);
  const cluster = new Cluster({ ids: [1, 2, 3], learners: [4], ...overrides }, ports);
  const network = cluster.hub.network('client:1');
  const options = { endpoints: endpoints.map(addressOf), clusterName: 'test', network, ...ports };
  const client = new ConsensusClient<KvRequest, KvResponse>(options);
  t.after(() => run(client.close().then(() => cluster.close())));
  await run(cluster.start());
  for (const id of cluster.ids) {
    cluster.node(id).onQuery(() => id);
  }
  return { cluster, client, time, run };
}
