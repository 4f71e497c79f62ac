import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { appBuilder, reject, seededRandom } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { failureOf } from './support.ts';

const { command, define } = appBuilder(() => new Map<string, unknown>());

const MISTAKES: readonly (readonly [run: (state: Map<string, unknown>) => unknown, message: RegExp])[] = [
  [() => Date.now(), /Date\.now\(\) at .*determinism\.slow\.test\.ts:\d+.*context\.timeMs.*logger/],
  [() => new Date(), /new Date\(\).*context\.timeMs/],
  [() => performance.now(), /performance\.now\(\).*context\.timeMs/],
  [() => Math.random(), /Math\.random\(\).*context\.random\(\)/],
  [() => crypto.randomUUID(), /randomUUID\(\).*context\.uuid\(\)/],
  [() => void setTimeout(() => undefined), /setTimeout\(\).*context\.schedule\(\)/],
  [
    (state) => state.set('a', { links: [new URL('http://a')] }).size,
    /instance of URL in the state at state\.get\('a'\)\.links\.0/,
  ],
  [
    (state) =>
      state.set('b', {
        get total() {
          return 1;
        },
      }).size,
    /getter or setter 'total' in the state at state\.get\('b'\)/,
  ],
  [(state) => state.set('c', 'a1'.match(/\d/)).size, /extra property/],
  [(state) => state.set('d', [Symbol('d')]).size, /a symbol in the state at state\.get\('d'\)\.0/],
  [
    (state) =>
      state.set(
        'e',
        [new Uint8Array(4)].flatMap((all) => [all, all.subarray(1)]),
      ).size,
    /shares its memory/,
  ],
  [
    (state) => state.set('f', Object.defineProperty(new Map(), 'set', { value: null })).size,
    /Map with the hidden property 'set'.*setAutoFreeze.*state\.get\('f'\)/,
  ],
  [
    (state) => state.set('g', Object.defineProperty(new Set(), 'add', { value: null })).size,
    /Set with the hidden property 'add'/,
  ],
];

describe('the test kit', () => {
  test('fails a command or a plain apply that is not deterministic, and names the remedy', async () => {
    const globals = () => [Date, Date.now, Math.random, setTimeout, performance.now, crypto.randomUUID];
    const before = globals();
    const apply = (state: Map<string, unknown>, number: number) => MISTAKES[number]?.[0](state);
    const plain = await startTestCluster({ initialState: () => new Map<string, unknown>(), apply, nodes: 1 });
    const typed = await startTestCluster({ app: define({ commands: { run: command({ run: apply }) } }), nodes: 1 });
    for (const [number, [, message]] of MISTAKES.entries()) {
      assert.match((await plain.run(failureOf(plain.node(1).propose(number)))).message, message);
      assert.match((await typed.run(failureOf(typed.node(1).commands.run(number)))).message, message);
    }
    assert.deepEqual(globals(), before);
    await assert.rejects(typed.agreedState(), /Date\.now\(\)/);
  });

  test('fails a request that calls Temporal.Now', async (t) => {
    if (!('Temporal' in globalThis)) {
      Reflect.set(globalThis, 'Temporal', { Now: { plainDateISO: () => '2026-01-01' } });
      t.after(() => Reflect.deleteProperty(globalThis, 'Temporal'));
    }
    const today = command({ run: () => String(Reflect.get(globalThis, 'Temporal').Now.plainDateISO()) });
    const cluster = await startTestCluster({ app: define({ commands: { today } }), nodes: 1 });
    assert.match(
      (await cluster.run(failureOf(cluster.node(1).commands.today()))).message,
      /Temporal\.Now\.plainDateISO/,
    );
  });

  test('checks all values of a large state in agreedState', async () => {
    const fill = command({ run: (state) => state.set('a', [...Array(30_000).keys(), 'a1'.match(/\d/)]).size });
    const cluster = await startTestCluster({ app: define({ commands: { fill } }), nodes: 1 });
    await cluster.run(cluster.node(1).commands.fill());
    await assert.rejects(cluster.agreedState(), /extra property.*state\.get\('a'\)\.30000/);
  });

  test('reports a command that changes the state before it rejects', async () => {
    const late = command({ run: (state) => reject({ code: 'LATE', size: state.set('a', 1).size }) });
    const cluster = await startTestCluster({ app: define({ commands: { late } }), nodes: 1 });
    assert.match(
      (await cluster.run(failureOf(cluster.node(1).commands.late()))).message,
      /changed the state and then rejected/,
    );
  });

  test('fails a command that drops a rejection, but not one that examines it', async () => {
    const check = () => reject({ code: 'NO' });
    const drops = command({ run: () => void check() });
    const examines = command({ run: () => check().error.code });
    const cluster = await startTestCluster({ app: define({ commands: { drops, examines } }), nodes: 1 });
    assert.deepEqual(await cluster.run(cluster.node(1).commands.examines()), { ok: true, value: 'NO' });
    assert.match(
      (await cluster.run(failureOf(cluster.node(1).commands.drops()))).message,
      /called reject\(\{ code: 'NO' \}\) at check \(\S+determinism\.slow\.test\.ts:.*did not return/,
    );
  });

  test('accepts the replacements, which are the same on every node and differ between calls', async () => {
    const draw = command({
      run: (state, _input, { uuid, random, timeMs }) => state.set(uuid(), [random(), random(), new Date(timeMs)]).size,
    });
    const cluster = await startTestCluster({ app: define({ commands: { draw } }) });
    await cluster.run(Promise.all([1, 1, 2].map((id) => cluster.node(id).commands.draw())));
    assert.equal(
      new Set([...(await cluster.agreedState()).values()].flat().filter((value) => typeof value === 'number')).size,
      6,
    );
  });
});

test('seeded randomness is the same in every release', () => {
  const { random, uuid } = seededRandom({ logId: { term: 1, index: 2 }, timeMs: 3, version: 1, nonce: 4 });
  assert.deepEqual([random(), uuid()], [0.052902627475727826, '022f57c8-75ff-4667-8a29-a90118eb7bef']);
});
