/** A client that reaches its nodes over HTTP, as in production. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { SOURCE_FLAGS } from '../../../../test/support/source-flags.ts';
import { HttpNetwork } from '../../src/adapters/network/http/index.ts';
import { MAX_FRAME_BYTES } from '../../src/base/ports/network.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { BACKOFF_MS } from '../../src/client/node-selector.ts';
import { type CommonNodeOptions, ConfigError, startNode } from '../../src/index.ts';
import { makeCertificate } from '../adapters/network/http/self-signed.ts';
import { SILENT } from '../support/cluster.ts';
import { FakeTime } from '../support/fake-time.ts';

async function startOne(
  t: TestContext,
  options: Pick<CommonNodeOptions, 'authToken' | 'tls' | 'config' | 'credentials' | 'authorize'>,
) {
  const [address = ''] = await freeAddresses(1);
  const node = await startNode({
    directory: null,
    ...options,
    id: 1,
    address,
    peers: [address],
    logger: SILENT,
    initialState: (): string[] => [],
    apply: (lines, line: string) => lines.push(line),
  });
  t.after(() => node.shutdown());
  node.onQuery((lines, from: number) => lines.slice(from));
  return { address, node };
}

describe('a client over HTTP', () => {
  test('requires the token of the cluster', async (t) => {
    const { address } = await startOne(t, { authToken: 'the-cluster-secret' });
    const wrong = new ConsensusClient({ endpoints: [address], authToken: 'wrong' });
    t.after(() => wrong.close());
    await assert.rejects(wrong.propose('a'), { code: 'UNAUTHENTICATED' });
    const client = new ConsensusClient<string, number>({ endpoints: [address], authToken: 'the-cluster-secret' });
    t.after(() => client.close());
    const answers = await Promise.all(['a', 'b', 'c'].map((line) => client.propose(line)));
    assert.deepEqual(answers, [1, 2, 3]);
    assert.deepEqual(await client.query(1), ['b', 'c']);
    assert.equal((await client.status()).address, address);
  });

  test('sends concurrent calls in one batch, which the node authorizes one by one and applies in order', async (t) => {
    const seen: unknown[] = [];
    const { address, node } = await startOne(t, {
      authToken: 'the-cluster-secret',
      credentials: { app: { role: 'write', token: 'the-token-of-the-app' } },
      authorize: (_identity, { method, argument }) => seen.push(`${method} ${argument}`) > 0 && argument !== 'denied',
    });
    // With a stopped clock, all calls have the same deadline.
    const time = new FakeTime({ immediates: 'real' });
    const client = new ConsensusClient({ endpoints: [address], authToken: 'the-token-of-the-app', clock: time });
    t.after(() => client.close());
    await client.propose('a');
    const { mock } = t.mock.method(node.raft.inbound, 'request');
    const calls = [client.propose('b'), client.propose('denied'), client.propose('c'), client.query(9)];
    const outcomes = await Promise.all(calls.map((call) => call.catch((error) => error.code)));
    assert.deepEqual(outcomes, [2, 'PERMISSION_DENIED', 3, []]);
    assert.deepEqual(seen, ['propose a', 'propose b', 'propose denied', 'propose c', 'query 9']);
    assert.equal(new Set(mock.calls.map((call) => call.arguments[2].signal)).size, 1);
  });

  test('ends a watch when the authorize hook denies its query, and all when its token is revoked', async (t) => {
    let [token, denied] = ['the-token-of-the-app', 9];
    const { address, node } = await startOne(t, {
      authToken: 'the-cluster-secret',
      credentials: { app: { role: 'read', token: () => [token] } },
      authorize: (_identity, { method, argument }) => method === 'query' && argument !== denied,
    });
    const client = new ConsensusClient({ endpoints: [address], authToken: token });
    t.after(() => client.close());
    const [all, rest] = [client.watchQuery(0), client.watchQuery(1)];
    await Promise.all([
      all.next(),
      rest.next(),
      assert.rejects(client.watchQuery(9).next(), { code: 'PERMISSION_DENIED' }),
    ]);
    denied = 0;
    await node.propose('a');
    await assert.rejects(all.next(), { code: 'PERMISSION_DENIED' });
    await node.propose('b');
    assert.deepEqual((await rest.next()).value, ['b']);
    token = 'the-next-token-of-the-app';
    await assert.rejects(rest.next(), { code: 'UNAUTHENTICATED' });
  });

  test('authenticates with a certificate, and rejects a node of another cluster', async (t) => {
    const config = { clusterName: 'shop' };
    const { cert, key } = makeCertificate('node', 'zlayer-consensus:/shop/1');
    const own = makeCertificate('client', 'zlayer-consensus:/shop/99');
    const ca = [cert, own.cert];
    const { address } = await startOne(t, { config, tls: { cert, key, ca } });
    const client = new ConsensusClient<string, number>({
      endpoints: [address],
      clusterName: 'shop',
      tls: { ...own, ca },
    });
    t.after(() => client.close());
    assert.equal(await client.propose('a'), 1);
    const limit = { timeoutMs: BACKOFF_MS / 2 };
    // The deadline passes only once the node has been refused, and the client pauses before its next attempt.
    const callAsOutsider = async (call: (outsider: ConsensusClient) => Promise<unknown>): Promise<unknown> => {
      const time = new FakeTime({ immediates: 'real' });
      const network = new HttpNetwork({ tls: { ...own, ca }, connectTimeoutMs: 60_000 });
      const outsider = new ConsensusClient({ endpoints: [address], network, clock: time, timers: time });
      t.after(() => outsider.close());
      const isPaused = time.whenSet(BACKOFF_MS);
      const calling = call(outsider);
      await Promise.race([isPaused, calling]);
      time.tick(limit.timeoutMs);
      return await calling;
    };
    const message = /nothing was changed \(the certificate was issued to node 1 of the cluster "shop"/;
    await assert.rejects(
      callAsOutsider((outsider) => outsider.propose('b', limit)),
      { code: 'TIMEOUT', message },
    );
    await assert.rejects(
      callAsOutsider((outsider) => outsider.query(1, limit)),
      { code: 'PEER_REFUSED', reason: 'cluster' },
    );
  });

  test('rejects an oversized response with a remedy, without retrying', async (t) => {
    const { address, node } = await startOne(t, { authToken: 'the-cluster-secret' });
    let asked = 0;
    node.onQuery(() => {
      asked += 1;
      return new Uint8Array(MAX_FRAME_BYTES);
    });
    const network = new HttpNetwork({ authToken: 'the-cluster-secret' });
    const client = new ConsensusClient({ endpoints: [address], network });
    t.after(() => client.close());
    const message = /than the frame limit \(33554432\); request less data at a time/;
    await assert.rejects(client.query('all'), { code: 'PAYLOAD_TOO_LARGE', message });
    assert.equal(asked, 1);
  });

  test('throws for invalid options', () => {
    const make = (options: object) => () => new ConsensusClient(options as never);
    assert.throws(make({ endpoints: [] }), ConfigError);
    assert.throws(make({ endpoints: ['no port'] }), ConfigError);
    assert.throws(make({ endpoints: ['a:1'], authToken: undefined }), ConfigError);
    assert.throws(make({ endpoints: ['a:1'], timeoutMs: 0 }), ConfigError);
    assert.throws(make({ endpoints: ['a:1'], timeout: 1 }), TypeError);
  });
});

test('keeps the process alive until a call ends, even if no node is reachable', async () => {
  const program = `
    import { ConsensusClient } from 'zlayer-consensus/client';
    const client = new ConsensusClient({ endpoints: ['127.0.0.1:9'] });
    client.query('a', { timeoutMs: 300 }).catch(({ code }) => console.log(code));
  `;
  const { stdout } = await promisify(execFile)(process.execPath, [
    ...SOURCE_FLAGS,
    '--input-type=module',
    '--eval',
    program,
  ]);
  assert.equal(stdout, 'UNREACHABLE\n');
});
