/** Applications on nodes with sockets and files. */
import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { type ConsensusNode, startNode, type WithApp } from 'zlayer-consensus';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { lmdbApp, type StateReadTransaction, type StateTransaction } from 'zlayer-consensus-lmdb';
import { z } from 'zod';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { failureOf, sameType } from './support.ts';

/** Returns the options of silent nodes, which are shut down after the test. */
async function setUp(t: TestContext, count = 1) {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-app-'));
  const peers = await freeAddresses(count);
  const ignore = (): void => undefined;
  const logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
  const nodes: WithApp<ConsensusNode<unknown, unknown>, object>[] = [];
  t.after(async () => {
    await Promise.all(nodes.map((node) => node.shutdown()));
    await rm(directory, { recursive: true });
  });
  const config = { ...REAL_TIME_CONFIG, minFreeDiskBytes: 0 };
  return {
    directory,
    peers,
    options: (id = 1) => ({
      id,
      address: peers[id - 1] ?? '',
      peers,
      directory: join(directory, `${id}`),
      config,
      logger,
    }),
    async own<Node extends WithApp<ConsensusNode<unknown, unknown>, object>>(starting: Promise<Node>): Promise<Node> {
      const node = await starting;
      nodes.push(node);
      return node;
    },
  };
}

test('a client calls an application by its type, and authorize sees the names', async (t) => {
  const { command, query, define } = appBuilder(() => ({ total: 0 }));
  const add = command({
    input: z.object({ by: z.int().default(2) }),
    run: (state, { by }) =>
      by < 0 ? reject({ code: 'NEGATIVE', by }) : Object.assign(state, { total: state.total + by }).total,
  });
  const reset = command({ run: (state) => Object.assign(state, { total: 0 }) });
  const app = define({
    commands: { add, forbidden: command({ run: () => undefined }) },
    internalCommands: { reset },
    queries: { total: query({ run: ({ total }) => total }) },
  });
  const { options, own, peers } = await setUp(t);
  const names = new Set<unknown>();
  const [authToken, token] = ['the-secret-that-the-nodes-share-1', 'the-secret-of-the-web-server-1234'];
  const authorize = (_identity: unknown, { argument }: { argument?: unknown }): boolean => {
    const { command, query } = Object(argument);
    names.add(command ?? query);
    return command !== 'forbidden';
  };
  await own(startNode({ ...options(), app, authToken, credentials: { web: { role: 'write', token } }, authorize }));
  const client = new ConsensusClient({ endpoints: peers, authToken: token, timeoutMs: 60_000 });
  try {
    const { commands, queries } = client.app<typeof app>();
    for (const _ of [1, 2]) {
      assert.deepEqual(await commands.add({}, { idempotencyKey: 'key' }), { ok: true, value: 2 });
    }
    const rejected = await commands.add({ by: -1 });
    assert.ok(!rejected.ok);
    sameType<typeof rejected.error.code, 'NEGATIVE'>(true);
    assert.deepEqual(rejected.error, { code: 'NEGATIVE', by: -1 });
    assert.equal((await failureOf(commands.forbidden())).code, 'PERMISSION_DENIED');
    assert.match((await failureOf(commands.add({ by: 0.5 }))).message, /'add' does not match its schema: by/);
    for (const request of [{ command: 'reset' }, { system: 'cancel', key: 'a' }, null]) {
      assert.match((await failureOf(client.propose(request))).message, /there is no command/);
    }
    assert.match((await failureOf(client.query({ query: 'other' }))).message, /there is no query 'other'/);
    assert.equal(await queries.total(), 2);
    assert.ok(names.has('add') && names.has('total'));
  } finally {
    await client.close();
  }
});

test('in LMDB a rejection rolls back, and timers, effects and keys survive a restart', async (t) => {
  const { command, query, effect, define } = appBuilder<StateTransaction, StateReadTransaction>();
  let isUp = false;
  const mailed = Promise.withResolvers<string>();
  const mail = effect({ run: (text: string) => (isUp ? mailed.resolve(text) : assert.fail('down')), maxAttempts: 1 });
  const ring = command({
    run(transaction, text: string, { emit }) {
      emit(mail, text);
      transaction.table('rows').put('rung', 1);
    },
  });
  const broken = command({ run: (transaction) => assert.ok(transaction.table('rows').put('broken', 1)) });
  const put = command({
    run(transaction, key: string, { schedule }) {
      const rows = transaction.table<string, number>('rows');
      rows.put(key, (rows.get(key) ?? 0) + 1);
      schedule(`${key} later`, ring, key, { afterMs: 3_600_000 });
      schedule(`${key} broken`, broken, undefined, { atMs: 0 });
      schedule(`${key} now`, ring, key, { atMs: 1 });
      return key === 'bad' ? reject({ code: 'BAD' }) : rows.get(key);
    },
  });
  const all = query({ run: (transaction) => [...transaction.table('rows').range()] });
  const definition = define({
    commands: { put },
    internalCommands: { ring, broken },
    queries: { all },
    effects: { mail },
  });
  const { options, own, directory } = await setUp(t);
  const start = () =>
    own(startNode({ ...options(), app: lmdbApp(definition, { directory: join(directory, 'state') }) }));
  const first = await start();
  assert.equal((await first.commands.put('bad')).ok, false);
  await first.commands.put('good', { idempotencyKey: 'key' });
  await first.wait().metrics(({ app }) => app?.effects[0]?.dead === 1, 'the dead letter');
  await first.shutdown();
  isUp = true;
  const second = await start();
  assert.deepEqual(await second.commands.put('good', { idempotencyKey: 'key' }), { ok: true, value: 1 });
  assert.deepEqual(await second.queries.all(), [
    ['good', 1],
    ['rung', 1],
  ]);
  assert.deepEqual(
    (await second.timers.list()).map(({ key }) => key),
    ['good later'],
  );
  const [failed, letter] = await second.deadLetters.list();
  assert.equal(failed?.key, 'timer:good broken');
  assert.equal(await second.deadLetters.retry(letter?.key ?? ''), true);
  assert.equal(await mailed.promise, 'good');
});
