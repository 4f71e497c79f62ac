/** A client leaves a node that can't help it. In virtual time, with the default timeouts. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { describe, test } from 'node:test';
import { ConsensusClient } from '../../src/client/index.ts';
import type { KvRequest, KvResponse } from '../support/cluster.ts';
import { addressOf, Cluster } from '../support/cluster.ts';
import { watch } from '../support/fake-node.ts';
import { FakeTime } from '../support/fake-time.ts';

/** Node 1 leads, and is the first that the client asks. Node 4 is a learner. */
async function start(t: TestContext, endpoints: readonly number[] = [1, 2, 3]) {
  const time = new FakeTime();
  const ports = { clock: time, timers: time };
  const run = async <T>(work: Promise<T>): Promise<T> => {
    const watched = watch(work);
    await time.until(() => watched.result !== null);
    return await work;
  };
  const cluster = new Cluster({ ids: [1, 2, 3], learners: [4], ports });
  const network = cluster.hub.network('client:1');
  const options = { endpoints: endpoints.map(addressOf), clusterName: 'test', network, ...ports };
  const client = new ConsensusClient<KvRequest, KvResponse>(options);
  t.after(() => run(client.close().then(() => cluster.close())));
  await run(cluster.start());
  for (const id of cluster.ids) {
    cluster.node(id).answerQueries(() => id);
  }
  return { cluster, client, time, run };
}

describe('after a call that a silent node left unanswered, the next goes elsewhere', () => {
  for (const isConnected of [true, false]) {
    test(isConnected ? 'with a connection to that node' : 'without a connection to that node', async (t) => {
      const { cluster, client, run } = await start(t);
      if (isConnected) {
        assert.equal(await run(client.query('who')), 1);
      }
      cluster.hang(1);
      await run(cluster.leader([2, 3]));
      await assert.rejects(run(client.query('who', { timeoutMs: 1500 })));
      assert.notEqual(await run(client.query('who', { timeoutMs: 1500 })), 1);
    });
  }

  test('also when a signal ended it before it was sent', async (t) => {
    const { cluster, client, time, run } = await start(t);
    cluster.hang(1);
    await run(cluster.leader([2, 3]));
    const abort = new AbortController();
    time.setTimer(1500, () => abort.abort());
    await assert.rejects(run(client.query('who', { signal: abort.signal })), { name: 'AbortError' });
    assert.notEqual(await run(client.query('who', { timeoutMs: 1500 })), 1);
  });

  test('and the one after it to the leader again, if that was only slow', async (t) => {
    const { cluster, client, run } = await start(t);
    cluster.node(1).answerCalls(() => new Promise(() => undefined));
    await assert.rejects(run(client.ask(null, { timeoutMs: 100 })), { code: 'TIMEOUT' });
    assert.deepEqual([await run(client.query('who')), await run(client.query('who'))], [2, 1]);
  });
});
