/** Idempotency keys from cluster version 8 on: one row each, which a sweep removes. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { lmdbApp, type StateReadTransaction, type StateTransaction } from '../../src/index.ts';
import { EncodedRows } from '../../src/rows/encoded-rows.ts';
import { Replica } from './replica.ts';
import { makeDirectory } from './state-kit.ts';

const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
const app = define({
  commands: {
    index: command({ run: (_state, _input: undefined, { logId }) => logId.index }),
    large: command({ run: (_state, _input: undefined) => 'é$packed'.repeat(5000) }),
    age: command({
      run: (state, next: number) =>
        state.table('zlayer/key-sweep').put('counts', { next, first: next, rows: 0, from: 0, to: 0, passed: 0 }),
    }),
  },
});

const UNLIMITED = Number.MAX_SAFE_INTEGER;

async function start(context: TestContext, clusterVersion = 8) {
  const { stateMachine } = lmdbApp(app, { directory: makeDirectory(context) }).instantiate();
  const replica = await new Replica(stateMachine, clusterVersion).open();
  context.after(() => stateMachine.close());
  const rowCount = (table: string) => stateMachine.read?.((rows) => rows.table(table).count()) ?? 0;
  return { replica, rowCount };
}

function keyed(key: unknown, { retentionMs = 1e9, maxKeys = UNLIMITED, fingerprint = 'f' } = {}) {
  return { command: 'index', idempotency: { key: `${key}`, fingerprint, retentionMs, maxKeys, evictsByAge: true } };
}

const range = (length: number): number[] => Array.from({ length }, (_, at) => at);

for (const limits of [{ retentionMs: 700 }, { maxKeys: 300 }, { retentionMs: 900, maxKeys: 400 }]) {
  test(`gives the results of version 7 with ${JSON.stringify(limits)}, across an upgrade, restarts and restores`, async (context) => {
    const [old, upgraded, other] = [await start(context, 7), await start(context, 7), await start(context, 7)];
    const random = new SeededRandom(limits.retentionMs ?? 1);
    for (let round = 0; round < 12; round += 1) {
      const requests = range(300).map(() =>
        keyed(random.below(1500), { ...limits, fingerprint: random.pick([...'fffg']) }),
      );
      const expected = await old.replica.apply(requests);
      for (const { replica } of [upgraded, other]) {
        replica.clusterVersion = round < 3 ? 7 : 8;
      }
      assert.deepEqual(await upgraded.replica.apply(requests), expected);
      // The rows must not depend on how the requests are grouped, or on what is written.
      for (let from = 0; from < requests.length; from += 7) {
        await other.replica.apply(requests.slice(from, from + 7));
      }
      assert.equal(await other.replica.checksum(), await upgraded.replica.checksum());
      await (round % 4 === 3 ? other.replica.restoreFrom(upgraded.replica) : other.replica.reopen());
    }
    assert.equal(upgraded.rowCount('zlayer/rows/keys-by-age'), 0);
    assert.ok(upgraded.rowCount('zlayer/keys') > 0);
  });
}

for (const [order, keyOf] of [
  ['random', (at: number) => Math.imul(at, 0x9e37_79b1)],
  ['ascending', (at: number) => 1e6 + at],
  ['descending', (at: number) => 9e6 - at],
] as const) {
  test(`keeps every live key, and fewer than twice as many dead ones, if the keys are ${order}`, async (context) => {
    const { replica, rowCount } = await start(context);
    for (let from = 0; from < 8000; from += 500) {
      const requests = range(500).map((at) => keyed(keyOf(from + at), { maxKeys: 1000 }));
      await replica.apply(requests);
      assert.ok(rowCount('zlayer/keys') < 3000, `${rowCount('zlayer/keys')} rows`);
    }
    const repeated = await replica.apply(range(1000).map((at) => keyed(keyOf(7000 + at), { maxKeys: 1000 })));
    assert.deepEqual(
      repeated,
      range(1000).map((at) => 7001 + at),
    );
  });
}

test('removes expired keys faster than new ones arrive', async (context) => {
  const { replica, rowCount } = await start(context);
  await replica.apply(range(2000).map((at) => keyed(`old ${at}`, { retentionMs: 2000 })));
  replica.index += 2000;
  await replica.apply(range(2000).map((at) => keyed(`young ${at}`, { retentionMs: 1 })));
  assert.ok(rowCount('zlayer/keys') < 1000, `${rowCount('zlayer/keys')} rows`);
});

test("the leader's steps remove the expired keys, 256 at a time, and keep the others", async (context) => {
  const { replica, rowCount } = await start(context);
  await replica.apply(range(1000).map((at) => keyed(at, { retentionMs: at % 10 === 0 ? 1e9 : 2000 })));
  replica.index += 5000;
  const counts = [rowCount('zlayer/keys')];
  for (const _step of range(6)) {
    await replica.apply([{ system: 'expire-keys', retentionMs: 2000 }]);
    counts.push(rowCount('zlayer/keys'));
  }
  assert.ok(counts.every((count, at) => (counts[at - 1] ?? count) - count <= 256));
  assert.deepEqual([counts[0], counts.at(-1)], [1000, 100]);
  assert.deepEqual(await replica.apply([keyed(10)]), [11]);
});

test('a step does not decode large outcomes', async (context) => {
  const { replica, rowCount } = await start(context);
  await replica.apply(range(20).map((at) => ({ ...keyed(at, { retentionMs: at < 5 ? 1e9 : 100 }), command: 'large' })));
  replica.index += 1000;
  const decode = context.mock.method(EncodedRows.prototype, 'decode');
  await replica.apply([{ system: 'expire-keys', retentionMs: 100 }]);
  assert.ok(decode.mock.calls.every(({ arguments: [bytes] }) => bytes.byteLength < 200));
  assert.equal(rowCount('zlayer/keys'), 5);
});

test('a higher maxKeys brings back no key that was dropped', async (context) => {
  const { replica } = await start(context);
  const requests = [keyed('a', { maxKeys: 1 }), keyed('b', { maxKeys: 1 }), keyed('c'), keyed('a'), keyed('b')];
  assert.deepEqual(await replica.apply(requests), [1, 2, 3, 4, 2]);
});

test('one request with a low maxKeys drops only four keys', async (context) => {
  const { replica } = await start(context);
  await replica.apply([...range(10).map((at) => keyed(at)), keyed('low', { maxKeys: 1 })]);
  assert.deepEqual(await replica.apply([keyed(4), keyed(3)]), [5, 13]);
});

test('forgets no key after any number of earlier ones', async (context) => {
  for (const count of [2 ** 31, 2 ** 32, 2 ** 36, 2 ** 52]) {
    const { replica } = await start(context);
    await replica.apply([{ command: 'age', input: count - 150 }]);
    const requests = range(300).map((at) => keyed(at, { maxKeys: 300 }));
    const first = await replica.apply(requests);
    assert.deepEqual(await replica.apply(requests), first);
  }
});

test('a start reads no key', async (context) => {
  const { replica } = await start(context);
  await replica.apply(range(300).map((at) => keyed(at)));
  await replica.machine.close();
  const reads = (['get', 'rows'] as const).map((name) => context.mock.method(StateEnvironment.prototype, name));
  await replica.open();
  const read = JSON.stringify(reads.map(({ mock }) => mock.calls.map((call) => call.arguments[0])));
  assert.match(read, /records/);
  assert.doesNotMatch(read, /zlayer\/key/);
});

test('the stored rows have the format of version 8', async (context) => {
  const { replica } = await start(context);
  await replica.apply(range(128).map((at) => keyed(1000 + at, { maxKeys: 2, retentionMs: 500 })));
  const rows = replica.machine.read?.((state) =>
    ['zlayer/keys', 'zlayer/key-sweep'].flatMap((name) => [...state.table(name).range()]),
  );
  assert.deepEqual(rows, [
    ['1126', { n: 126, e: 627, f: 'f', $packed: '\x01\x7f' }],
    ['1127', { n: 127, e: 628, f: 'f', $packed: '\x01\xd2\0\0\0\x80' }],
    ['counts', { next: 128, first: 126, rows: 2, from: 501, to: 628, passed: UNLIMITED }],
    ['position', new Uint8Array()],
  ]);
});
