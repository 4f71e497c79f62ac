import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { MessagePort, type Worker } from 'node:worker_threads';
import { MembershipError, PeerRefusedError, TimeoutError } from 'zlayer-consensus';
import { GroupClient } from 'zlayer-groups';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { sql } from '../../src/index.ts';
import { CONFIG, insert, Shops, textsOf } from './support.ts';

const STAY_AWAKE = { hibernateAfterMs: 3_600_000 };

/** Collects the workers that start during a test. */
function workersOf(t: TestContext): Worker[] {
  const workers: Worker[] = [];
  const onStart = (message: unknown): void => void workers.push(Object(message).worker);
  subscribe('worker_threads', onStart);
  t.after(() => unsubscribe('worker_threads', onStart));
  return workers;
}

test('a host that runs a long statement stays in the quorum of other tenants, and keeps its write lease', async (t) => {
  // With two hosts, every write needs the blocked one.
  const shops = await Shops.create(2, STAY_AWAKE);
  const { peers } = shops;
  const directory = join(shops.root, '1');
  const options = { id: 1, address: peers[0], peers, directory, config: CONFIG, ...STAY_AWAKE };
  const blocked = new NodeProcess(t, [new URL('blocking-process.ts', import.meta.url), JSON.stringify(options)]);
  t.after(() => shops.close());
  await shops.start(2);
  await blocked.nextLine(/blocked/);

  const [other, slow] = [await shops.open(2, 'other'), await shops.open(2, 'slow')];
  await insert(other, 'a');
  assert.deepEqual(await other.read(textsOf), ['a']);
  // Nothing else writes, so these entries are renewals.
  await slow.read(() => null, { consistency: { atLeast: slow.position + 2 } });
  writeFileSync(join(directory, 'unblock'), '');
  await blocked.nextMessage();
  assert.deepEqual(await slow.read(textsOf), ['slow']);
});

test('all databases of a host share one thread, through which the methods of the host work', async (t) => {
  const workers = workersOf(t);
  const shops = await Shops.start(1, { thread: 'worker' });
  t.after(() => shops.close());
  const host = shops.host(1);
  const events = Readable.from(host.node.events()).toArray();
  const [kept, deleted] = [await shops.open(1, 'kept'), await shops.open(1, 'deleted')];
  assert.equal(workers.length, 1);
  assert.deepEqual(host.locate('shop', 'kept'), shops.peers);
  assert.deepEqual([host.node.voterIds(), host.node.metrics().stopped], [[1], null]);
  assert.equal((await host.status()).groupCount, 2);
  for (const metrics of [host.node.metrics(), await kept.replica.metrics()]) {
    assert.match(JSON.stringify(metrics), /"nodes":\{"1":/);
  }

  assert.throws(() => host.locate('shop', ''), RangeError);
  assert.throws(() => host.group('shop', 'kept'), /use `host.open`/);
  await assert.rejects(host.list(Object({ signal: 1 })), TypeError);
  await assert.rejects(host.open('shop', 'a', Object({ creates: false })), TypeError);
  await assert.rejects(host.drain(7), MembershipError);
  for (const thrown of [new Error('from the application'), new TimeoutError('another call', 1)]) {
    await assert.rejects(
      kept.transaction(() => assert.fail(Object.assign(thrown, { notCloneable: () => null }))),
      (error) => error === thrown,
    );
  }

  assert.equal(await host.delete('shop', 'deleted'), true);
  assert.throws(() => textsOf(deleted), { code: 'NO_GROUP' });
  assert.deepEqual(textsOf(kept), []);
  await host.shutdown();
  assert.deepEqual((await events).at(-1), { type: 'stopped', error: null });
  assert.deepEqual([host.signal.reason.code, workers[0]?.threadId], ['STOPPED', -1]);
  await assert.rejects(insert(kept, 'a'), { code: 'STOPPED' });
});

test('a host with a thread rejects a logger that lacks methods', async (t) => {
  const shops = await Shops.create(1, { thread: 'worker', logger: Object({ info: () => undefined }) });
  t.after(() => shops.close());
  await assert.rejects(shops.start(1), { code: 'CONFIG', message: /must have debug, warn, error/ });
});

test('`open` returns no handle for a database that was deleted while it woke', async (t) => {
  const shops = await Shops.start(1);
  t.after(() => shops.close());
  const host = shops.host(1);
  await shops.open(1, 'a');
  await shops.untilHibernated('a');
  const wake = host.parts.replicas.wake.bind(host.parts.replicas);
  t.mock.method(host.parts.replicas, 'wake', (...args: Parameters<typeof wake>) =>
    wake(...args).finally(() => host.delete('shop', 'a', { force: true })),
  );
  await assert.rejects(host.open('shop', 'a', { create: false }), { code: 'NO_GROUP' });
});

test('a read is repeated if the leader refuses it, as it does while the replica is being removed', async (t) => {
  const shops = await Shops.start(1, STAY_AWAKE);
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  const { node } = shops.host(1).parts.replicas.awake.get(shops.groupOf('a')) ?? assert.fail('not awake');
  const { mock } = t.mock.method(node, 'read');
  mock.mockImplementationOnce(() => Promise.reject(new PeerRefusedError('node', 'not a member')));
  assert.deepEqual(await database.read(textsOf), []);
});

test('a read needs no attempt on the thread of the application, and concurrent reads share their messages', async (t) => {
  const shops = await Shops.start(1, STAY_AWAKE);
  t.after(() => shops.close());
  const databases = await Promise.all(['a', 'b', 'c'].map((tenant) => shops.open(1, tenant)));
  const { mock } = t.mock.method(MessagePort.prototype, 'postMessage');
  await Promise.all(databases.map((database) => database.read(textsOf)));
  const messages = mock.calls.map(({ arguments: [sent] }) => [sent].flat().flatMap(({ name }) => name ?? []));
  assert.deepEqual(
    messages.filter((names) => names.some((name) => ['waitUntilFresh', 'run', 'attempt'].includes(name))),
    [['waitUntilFresh', 'waitUntilFresh', 'waitUntilFresh']],
  );
});

test('invalid options fail one read or `open`, but not the others of the same tick', async (t) => {
  const shops = await Shops.start(1, STAY_AWAKE);
  t.after(() => shops.close());
  const database = await shops.open(1, 'a');
  const notCloneable = Object({ timeoutMs: () => 1 });
  await Promise.all([
    database.read(textsOf, { timeoutMs: CONFIG.proposeTimeoutMs }),
    assert.rejects(database.read(textsOf, notCloneable), TypeError),
    assert.rejects(database.read(textsOf, { timeoutMs: -1 }), RangeError),
    assert.rejects(database.read(textsOf, Object({ consistency: 'fresh' })), TypeError),
    assert.rejects(shops.host(1).open('shop', 'a', notCloneable), TypeError),
    shops.open(1, 'a'),
  ]);
});

test('`authorize` runs on the thread of the application, for calls and for the groups in a result', async (t) => {
  const authToken = 'r'.repeat(32);
  const shops = await Shops.start(1, {
    thread: 'worker',
    authToken: 'p'.repeat(32),
    credentials: { reader: { role: 'read', token: authToken } },
    authorize: (_identity, { group }) => group?.key !== 'hidden',
    ...STAY_AWAKE,
  });
  t.after(() => shops.close());
  const client = new GroupClient({ endpoints: shops.peers, authToken });
  t.after(() => client.close());
  await Promise.all([shops.open(1, 'hidden'), shops.open(1, 'shown')]);
  const results = [(await client.list()).groups, (await client.status()).groups?.largest];
  assert.deepEqual(
    results.map((groups) => groups?.map(({ key }) => key)),
    [['shown'], ['shown']],
  );
  await assert.rejects(client.locate('shop', 'hidden'), { code: 'PERMISSION_DENIED' });
});

test('a write in flight ends with INDETERMINATE if it is aborted, or if the thread exits', async (t) => {
  const workers = workersOf(t);
  // No write commits without host 2, which runs on this thread.
  const shops = await Shops.create(2, STAY_AWAKE);
  t.after(() => shops.close());
  await Promise.all([shops.start(1, { thread: 'worker' }), shops.start(2)]);
  const database = await shops.open(1, 'a');
  const writeAnd = (interrupt: () => unknown, signal?: AbortSignal): Promise<void> =>
    database.transaction(
      (transaction) => {
        transaction.run(sql`INSERT INTO item (text) VALUES ('a')`);
        // Runs after the batch has been proposed, and before any response.
        queueMicrotask(interrupt);
      },
      { signal },
    );
  const controller = new AbortController();
  await assert.rejects(
    writeAnd(() => controller.abort(), controller.signal),
    { code: 'INDETERMINATE' },
  );
  await assert.rejects(
    writeAnd(() => workers[0]?.terminate()),
    { code: 'INDETERMINATE' },
  );
  assert.equal(shops.host(1).signal.aborted, true);
});
