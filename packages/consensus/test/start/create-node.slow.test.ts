import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { type CommonNodeOptions, createNode } from '../../src/index.ts';
import { temporaryDirectory } from '../adapters/storage/durable/run-log-process.ts';

const LONG_TIMEOUT = { timeoutMs: 60_000 };

/** Creates the counter node at `peers[index]`. `errors` collects the errors that it logs. */
async function createCounter(t: TestContext, peers: string[], index: number, options: Partial<CommonNodeOptions> = {}) {
  const errors: unknown[] = [];
  const ignore = (): void => {};
  const node = await createNode({
    id: index + 1,
    address: peers[index] ?? '',
    peers,
    directory: null,
    logger: { debug: ignore, info: ignore, warn: ignore, error: (fields) => errors.push(Reflect.get(fields, 'error')) },
    ...options,
    initialState: () => ({ count: 0 }),
    apply: (state, amount: number) => (state.count += amount),
  });
  t.after(() => node.shutdown());
  return { node, errors };
}

describe('createNode', () => {
  test('resolves before any port is open, and is ready once the cluster has formed', async (t) => {
    const peers = await freeAddresses(2);
    const mount = async (index: number) => {
      const server = createServer();
      const { node } = await createCounter(t, peers, index, {
        allowUnauthenticatedLoopback: true,
        listen: (service) => server.on('request', service),
      });
      t.after(() => server.close());
      const open = () => once(server.listen(Number(node.address.split(':')[1]), '127.0.0.1'), 'listening');
      return { node, open };
    };
    const [first, second] = [await mount(0), await mount(1)];
    await assert.rejects(first.node.propose(1), { code: 'NO_CLUSTER' });
    assert.equal(await Promise.race([first.node.ready, setImmediate('pending')]), 'pending');
    await Promise.all([first.open(), second.open(), first.node.ready, second.node.ready]);
    assert.deepEqual([first.node.isInitialized(), second.node.isInitialized()], [true, true]);
    assert.equal(await second.node.session().propose(5, LONG_TIMEOUT), 5);
  });

  test('a restarted node is ready and serves stale reads without a majority', async (t) => {
    const peers = await freeAddresses(2);
    const directory = temporaryDirectory(t);
    const [first, second] = [await createCounter(t, peers, 0, { directory }), await createCounter(t, peers, 1)];
    await Promise.all([first.node.ready, second.node.ready]);
    await first.node.session().propose(5, LONG_TIMEOUT);
    await first.node.shutdown();
    await second.node.shutdown();

    const { node } = await createCounter(t, peers, 0, { directory });
    await node.ready;
    assert.equal(await node.read(({ count }) => count, { consistency: 'stale' }), 5);
    assert.equal(node.health().ready, false);
    await node.shutdown();
  });

  test('a shutdown or an abort rejects ready, and is neither logged nor an unhandled rejection', async (t) => {
    const peers = await freeAddresses(2);
    const stopped = await createCounter(t, peers, 0);
    await stopped.node.shutdown();
    await setImmediate();
    await assert.rejects(stopped.node.ready, { code: 'STOPPED' });

    const givenUp = new AbortController();
    const aborted = await createCounter(t, peers, 1, { signal: givenUp.signal });
    givenUp.abort(new Error('enough'));
    await assert.rejects(aborted.node.ready, /enough/);
    assert.equal(aborted.node.signal.aborted, true);
    assert.deepEqual([...stopped.errors, ...aborted.errors], []);
  });

  test('a failure to form the cluster shuts the node down, is logged, and rejects ready', async (t) => {
    const { node, errors } = await createCounter(t, await freeAddresses(1), 0, { peers: [] });
    await assert.rejects(node.ready, { code: 'CONFIG' });
    assert.equal(node.signal.aborted, true);
    assert.deepEqual(errors, [await node.ready.catch((error: unknown) => error)]);
  });
});
