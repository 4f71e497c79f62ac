/** The operations endpoints, for unauthenticated callers, monitors and orchestrators. */

import assert from 'node:assert/strict';
import { createServer, request } from 'node:http';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { ConfigError, startNode } from '../../src/index.ts';
import { handleOf } from '../../src/node/handles/node-handle.ts';
import {
  type OperationsOptions,
  type OperationsTarget,
  operationsService,
  type StatusUpdate,
} from '../../src/operations/index.ts';
import { closeServer, listen } from '../adapters/network/http/http-fixture.ts';
import { REAL_TIME, SILENT, startCluster } from '../support/cluster.ts';

async function serve(t: TestContext, target: OperationsTarget, options?: OperationsOptions): Promise<string> {
  const server = createServer(operationsService(target, { allowUnauthenticatedLoopback: true, ...options }));
  t.after(() => closeServer(server));
  return `http://${await listen(server)}`;
}

const statusOf = async (url: string, token?: string): Promise<number> =>
  (await fetch(url, token === undefined ? {} : { headers: { authorization: `Bearer ${token}` } })).status;

describe('operationsService', () => {
  test('without a credential, serves only the probes by default, even on loopback', async (t) => {
    const cluster = await startCluster(t, { ids: [1], ports: REAL_TIME });
    const warning = t.mock.method(process, 'emitWarning');
    const url = await serve(t, cluster.node(1), { allowUnauthenticatedLoopback: undefined });
    const paths = ['/livez', '/readyz', '/raft/metrics', '/raft/status', '/raft/watch'];
    assert.deepEqual(await Promise.all(paths.map((path) => statusOf(url + path))), [200, 200, 401, 401, 401]);
    assert.equal(warning.mock.callCount(), 0);
  });

  test('serves probes to any caller, and their reasons to callers with read access', async (t) => {
    const cluster = await startCluster(t, { ids: [1], spares: [2], ports: REAL_TIME });
    const options = {
      authToken: 'the-cluster-secret',
      credentials: { monitor: { role: 'monitor', token: 'the-monitor-secret' } } as const,
    };
    const [member, spare] = await Promise.all([1, 2].map((id) => serve(t, cluster.node(id), options)));
    assert.equal(await statusOf(`${member}/livez`), 200);
    assert.equal(await statusOf(`${member}/readyz`), 200);
    assert.equal(await statusOf(`${spare}/livez`), 200, 'a restart would not help');
    assert.equal(await statusOf(`${spare}/readyz`), 503);
    assert.deepEqual(await (await fetch(`${spare}/readyz`)).json(), { ok: false });
    const headers = { authorization: 'Bearer the-monitor-secret' };
    const told = (await (await fetch(`${spare}/readyz`, { headers })).json()) as { reasons: { code: string }[] };
    assert.deepEqual(
      told.reasons.map(({ code }) => code),
      ['NO_CLUSTER'],
    );
  });

  test('reports a starting node as live but not ready, and a failed node as neither', async (t) => {
    const starting = await serve(t, () => null);
    assert.equal(await statusOf(`${starting}/livez`), 200);
    assert.equal(await statusOf(`${starting}/readyz`), 503);
    assert.equal(await statusOf(`${starting}/raft/metrics`), 503);
    const cluster = await startCluster(t, { ids: [1], ports: REAL_TIME });
    const node = cluster.node(1);
    const failed = await serve(t, node);
    node.raft.runtime.fail(new Error('the disk is gone'));
    assert.equal(await statusOf(`${failed}/livez`), 503);
    assert.equal(await statusOf(`${failed}/readyz`), 503);
    assert.equal(await statusOf(`${failed}/raft/metrics`), 200, 'it still tells');
  });

  test('serves the endpoints of extensions to monitors, but not beside the metrics alone', async (t) => {
    const node = (await startCluster(t, { ids: [1], ports: REAL_TIME })).node(1);
    const token = 'the-monitor-secret';
    const options = { credentials: { grafana: { role: 'monitor', token } } } as const;
    const [url, metricsOnly] = [await serve(t, node, options), await serve(t, node, { ...options, metricsOnly: true })];
    assert.equal(await statusOf(`${url}/raft/first`, token), 404);
    for (const name of ['first', 'second']) {
      handleOf(node).extend({
        groups: { endpoints: new Map([[name, async ({ identity }) => ({ [name]: identity.name })]]) },
      });
    }
    const response = await fetch(`${url}/raft/first`, { headers: { authorization: `Bearer ${token}` } });
    assert.deepEqual(await response.json(), { first: 'grafana' });
    const statuses = [
      statusOf(`${url}/raft/second`, token),
      statusOf(`${url}/raft/second`),
      statusOf(`${metricsOnly}/raft/second`, token),
    ];
    assert.deepEqual(await Promise.all(statuses), [200, 401, 404]);
  });

  test('redirects from the path of the dashboard with a trailing slash', async (t) => {
    const url = await serve(t, () => null, { prefix: '/ops' });
    const response = await fetch(`${url}/ops/ui/`);
    assert.deepEqual([response.status, response.url], [200, `${url}/ops/ui`]);
    assert.equal(await statusOf(`${await serve(t, () => null, { metricsOnly: true })}/raft/ui/`), 404);
  });

  test('serves metrics to callers with either token', async (t) => {
    const cluster = await startCluster(t, { ids: [1], ports: REAL_TIME });
    const url = `${await serve(t, cluster.node(1), { authToken: ['the-new-cluster-secret', 'the-old-cluster-secret'], credentials: { monitor: { role: 'monitor', token: 'the-monitor-secret' } } as const })}/raft/metrics`;
    assert.equal(await statusOf(url), 401);
    assert.equal(await statusOf(url, 'wrong'), 401);
    for (const token of ['the-new-cluster-secret', 'the-old-cluster-secret', 'the-monitor-secret']) {
      assert.equal(await statusOf(url, token), 200);
    }
    assert.match(
      await (await fetch(url, { headers: { authorization: 'Bearer the-monitor-secret' } })).text(),
      /^# HELP zlayer_/,
    );
  });

  test('without a token, grants read access to loopback callers, but not under a foreign host name', async (t) => {
    const cluster = await startCluster(t, { ids: [1], ports: REAL_TIME });
    const url = await serve(t, cluster.node(1));
    assert.equal(await statusOf(`${url}/raft/metrics`), 200);
    const status = await new Promise((resolve, reject) => {
      request(`${url}/raft/metrics`, { headers: { host: 'page.example:9000' } }, (response) => {
        response.resume();
        resolve(response.statusCode);
      })
        .on('error', reject)
        .end();
    });
    assert.equal(status, 401);
  });

  test('rejects invalid options by name, including an undefined token', () => {
    const none = undefined as unknown as string;
    assert.throws(
      () => operationsService(() => null, { credentials: { monitor: { role: 'monitor', token: none } } }),
      ConfigError,
    );
    assert.throws(() => operationsService(() => null, { authToken: none }), ConfigError);
    assert.throws(() => operationsService(() => null, { token: 'x' } as never), /no option 'token'/);
  });

  test('startNode serves all endpoints, and on the second server already while the node waits for peers', async (t) => {
    const [address = '', other = '', operationsAddress = ''] = await freeAddresses(3);
    const giveUp = new AbortController();
    const apply = (lines: string[], line: string): number => lines.push(line);
    const common = { id: 1, address, logger: SILENT, initialState: (): string[] => [], apply };
    const options = {
      ...common,
      authToken: 'the-cluster-secret',
      credentials: { monitor: { role: 'monitor', token: 'the-monitor-secret' } } as const,
      operationsAddress,
    };
    const { promise: isWaiting, resolve } = Promise.withResolvers<void>();
    const logger = { ...SILENT, info: () => resolve() };
    const waiting = startNode({ directory: null, ...options, peers: [address, other], logger, signal: giveUp.signal });
    await isWaiting;
    assert.equal(await statusOf(`http://${operationsAddress}/livez`), 200);
    assert.equal(await statusOf(`http://${operationsAddress}/readyz`), 503);
    giveUp.abort(new Error('enough'));
    await assert.rejects(waiting, /enough/);

    const node = await startNode({ directory: null, ...options, peers: [address] });
    t.after(() => node.shutdown());
    for (const server of [address, operationsAddress]) {
      assert.equal(await statusOf(`http://${server}/readyz`), 200);
      assert.equal(await statusOf(`http://${server}/raft/metrics`), 401);
      assert.equal(await statusOf(`http://${server}/raft/metrics`, 'the-monitor-secret'), 200);
    }
    assert.equal(
      await statusOf(`http://${operationsAddress}/raft/handshake`, 'the-cluster-secret'),
      404,
      'peers are elsewhere',
    );
    assert.equal(await statusOf(`http://${address}/raft/handshake`, 'wrong'), 401);
    await node.shutdown();
    await assert.rejects(fetch(`http://${operationsAddress}/livez`));
  });

  test("requires the cluster's token for changes, and allowActions for changes from a browser", async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3], ports: REAL_TIME });
    const options = {
      authToken: 'the-cluster-secret',
      credentials: { monitor: { role: 'monitor', token: 'the-monitor-secret' } } as const,
    };
    const [shown, acting, open] = await Promise.all([
      serve(t, cluster.node(1), options),
      serve(t, cluster.node(1), { ...options, allowActions: true }),
      serve(t, cluster.node(1)),
    ]);
    const remove = async (url: string, token: string, headers: Record<string, string> = {}): Promise<number> => {
      const authorization = `Bearer ${token}`;
      const options = { method: 'POST', body: '{"id":3}', headers: { authorization, ...headers } };
      return (await fetch(`${url}/raft/actions/removeMember`, options)).status;
    };
    const origin = { origin: 'http://127.0.0.1' };
    assert.equal(await remove(shown, 'wrong'), 401);
    assert.equal(await remove(acting, 'the-monitor-secret'), 403);
    assert.equal(await remove(open, ''), 403, 'without a token no caller may act');
    assert.equal(await remove(shown, 'the-cluster-secret', origin), 403);
    assert.equal(cluster.node(1).voterCount(), 3);
    assert.equal(await remove(acting, 'the-cluster-secret', origin), 200);
    assert.equal(cluster.node(1).voterCount(), 2);
    const wrong = { method: 'POST', body: '{"id":"3"}', headers: { authorization: 'Bearer the-cluster-secret' } };
    const refused = await fetch(`${acting}/raft/actions/removeMember`, wrong);
    assert.equal(refused.status, 400);
    assert.match(await refused.text(), /id must be a node ID/);
    const withGet = await fetch(`${acting}/raft/actions/removeMember`, { headers: wrong.headers });
    assert.deepEqual([withGet.status, withGet.headers.get('allow')], [405, 'POST']);
  });

  test('streams the status until the node stops or the reader disconnects', async (t) => {
    const cluster = await startCluster(t, { ids: [1], ports: REAL_TIME });
    const url = `${await serve(t, cluster.node(1))}/raft/watch`;
    const leaving = new AbortController();
    await fetch(url, { signal: leaving.signal });
    leaving.abort();
    const response = await fetch(url);
    await cluster.node(1).shutdown();
    const updates = (await response.text())
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as StatusUpdate);
    assert.equal(updates.at(-1)?.status.state, 'shutdown');
    const told = updates.flatMap(({ history }) => history);
    assert.deepEqual(
      told.map(({ number }) => number),
      told.map((_, index) => index + 1),
      'each line once',
    );
    assert.ok(told.some(({ message }) => message === 'node 1 leads in term 1'));
  });
});
