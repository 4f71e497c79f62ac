/**
 * Compares three things on one random log: a replica that keeps running, one that restarts or is restored after each round,
 * and a model. The log has open scans, nested rollbacks, idempotency keys, large rows, and windows that need slices.
 */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import {
  lmdbApp,
  type RangeOptions,
  type StateReadTransaction,
  type StateTable,
  type StateTransaction,
} from '../../src/index.ts';
import { Replica } from './replica.ts';
import { makeDirectory } from './state-kit.ts';

const KEYS = 12_000;
/** Most steps use the first keys, and the first of those get large values. */
const [HOT_KEYS, LARGE_KEYS] = [120, 60];
const KEY_LIMITS = { retentionMs: 700, maxKeys: 150 };

type Table = Omit<StateTable<number, unknown>, 'has'>;
type Atomically = (change: () => void) => void;
type Scan = Iterator<readonly [number, unknown]>;

const UNDO = new Error('undo');
const shown = (value: unknown): unknown => (typeof value === 'string' ? value.length + value.charAt(0) : value);

function steps(table: Table, atomically: Atomically | null, seed: number, scans: Scan[]): unknown[] {
  const random = new SeededRandom(seed);
  const values = [random.below(100), { a: random.below(9), text: 'a rather long string' }, null, { list: [seed] }];
  const actions: ((key: number) => unknown)[] = [
    (key) => table.put(key, random.pick(values)),
    (key) => table.put(key, random.pick(values)),
    (key) => table.remove(key),
    (key) => shown(table.get(key)),
    (key) => scans.push(table.range({ from: key, to: key + 80, reverse: random.chance(0.5) })),
    () => scans.map((scan) => scan.next().value?.map(shown)),
    () => scans.map((scan) => scan.next().value?.map(shown)),
    (key) => table.count({ from: key, to: key + 500 }),
    () =>
      Array.from(table.range({ limit: 1, from: LARGE_KEYS }), ([key]) => [
        key,
        random.chance(0.5) && table.remove(key),
      ]),
    () => {
      const seen: unknown[] = [];
      try {
        atomically?.(() => {
          seen.push(steps(table, null, random.below(1e9), scans));
          if (random.chance(0.5)) {
            throw UNDO;
          }
        });
      } catch (error) {
        assert.equal(error, UNDO);
      }
      return seen;
    },
  ];
  return Array.from({ length: random.integer(1, 10) }, () =>
    random.pick(actions)(random.below(random.pick([HOT_KEYS, HOT_KEYS, KEYS]))),
  );
}

interface Input {
  readonly kind: 'steps' | 'wipe' | 'bulk' | 'large';
  readonly seed: number;
}

function work(table: Table, atomically: Atomically, { kind, seed }: Input): { text: string; isKept: boolean } {
  const random = new SeededRandom(seed);
  const scans: Scan[] = kind === 'wipe' ? [table.range({ from: 40, to: 200 })] : [];
  for (let key = 0; kind !== 'steps' && key < (kind === 'bulk' ? KEYS : LARGE_KEYS); key += 1) {
    const isRemoval = kind === 'wipe' || (kind === 'bulk' && random.chance(0.25));
    isRemoval
      ? table.remove(key)
      : table.put(key, kind === 'large' ? `${seed % 10}`.repeat(200_000) : random.below(50));
  }
  const isKept = kind === 'bulk' || random.chance(kind === 'wipe' ? 0.4 : 0.8);
  return { text: JSON.stringify(steps(table, atomically, seed, scans)), isKept };
}

class Model implements Table {
  readonly #rows: unknown[] = [];
  readonly #undo: [number, unknown][] = [];
  readonly #keys = new Map<string, { expiresMs: number; text: string }>();

  get = (key: number): unknown => this.#rows[key];
  remove = (key: number): void => this.put(key, undefined);
  count = (range: RangeOptions<number> = {}): number => [...this.range(range)].length;

  put(key: number, value: unknown): void {
    this.#undo.push([key, this.#rows[key]]);
    this.#rows[key] = value;
  }

  range({ from = 0, to = KEYS, reverse, limit = KEYS }: RangeOptions<number> = {}) {
    const rows: [number, unknown][] = [];
    for (let key = from; key < to && rows.length < limit; key += 1) {
      rows.push(...(this.#rows[key] === undefined ? [] : [[key, this.#rows[key]] as [number, unknown]]));
    }
    return (reverse ? rows.reverse() : rows).values();
  }

  apply(input: Input, key: string | undefined, nowMs: number): string {
    const known = this.#keys.get(key ?? '');
    if (known !== undefined && known.expiresMs > nowMs) {
      return known.text;
    }
    this.#undo.length = 0;
    const { text, isKept } = work(this, (change) => this.#atomically(change), input);
    this.#rollBack(isKept ? this.#undo.length : 0);
    if (key !== undefined) {
      this.#keys.delete(key);
      this.#keys.set(key, { expiresMs: nowMs + KEY_LIMITS.retentionMs, text });
      this.#keys.delete(this.#keys.size > KEY_LIMITS.maxKeys ? (this.#keys.keys().next().value ?? '') : '');
    }
    return text;
  }

  #atomically(change: () => void): void {
    const { length } = this.#undo;
    try {
      change();
    } catch (error) {
      this.#rollBack(length);
      throw error;
    }
  }

  #rollBack(length: number): void {
    for (const [key, value] of this.#undo.splice(length).reverse()) {
      this.#rows[key] = value;
    }
  }
}

const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
const run = command({
  run(state, input: Input) {
    const { text, isKept } = work(state.table('t'), state.atomically, input);
    return isKept ? text : reject({ code: 'NO', text });
  },
});

async function start(context: TestContext) {
  const { stateMachine } = lmdbApp(define({ commands: { run } }), { directory: makeDirectory(context) }).instantiate();
  context.after(() => stateMachine.close());
  return await new Replica(stateMachine).open();
}

function requestsOf(random: SeededRandom, round: number) {
  const kinds: Input['kind'][] = new Array(120).fill('steps');
  kinds[0] = (['steps', 'large', 'wipe', 'steps'] as const)[round % 4] ?? 'steps';
  kinds[1 + random.below(100)] = round % 3 === 0 ? 'bulk' : 'steps';
  return kinds.map((kind) => {
    const idempotency = { key: `k${random.below(400)}`, fingerprint: 'f', evictsByAge: true, ...KEY_LIMITS };
    return {
      command: 'run',
      input: { kind, seed: random.below(1e9) },
      idempotency: random.chance(0.5) ? idempotency : undefined,
    };
  });
}

for (const seed of process.env['TEST_EXHAUSTIVE'] ? [1, 2, 3, 4] : [1]) {
  test(`two replicas and a model agree, also during writes (seed ${seed})`, async (context) => {
    const [warm, cold, model, random] = [
      await start(context),
      await start(context),
      new Model(),
      new SeededRandom(seed),
    ];
    for (let round = 0; round < 16; round += 1) {
      const requests = requestsOf(random, round);
      const expected = requests.map(({ input, idempotency }, at) =>
        model.apply(input, idempotency?.key, warm.index + 1 + at),
      );
      for (const replica of [warm, cold]) {
        replica.clusterVersion = round < 2 ? 7 : 8;
        const responses = (await replica.apply(requests)) as (string | { error: { text: string } })[];
        assert.deepEqual(
          responses.map((each) => (typeof each === 'string' ? each : each.error.text)),
          expected,
        );
      }
      let isWriting = round % 2 === 1;
      const writing = isWriting && warm.flush().finally(() => (isWriting = false));
      // In every other write, the next round begins before it has ended.
      for (let turn = 0; isWriting && (round % 4 === 1 || turn < 3); turn += 1) {
        const range = { from: HOT_KEYS + random.below(KEYS), to: KEYS };
        const read = (table: Pick<Table, 'count' | 'range'>) => [
          table.count(),
          table.count(range),
          ...table.range({ ...range, limit: 20 }),
        ];
        assert.deepEqual(
          warm.machine.read?.((state) => read(state.table('t'))),
          read(model),
        );
        await Promise.all([warm.machine.checkFiles?.(), nextTurn()]);
      }
      context.after(() => writing);
      await (round % 6 === 5 ? cold.restoreFrom(warm) : cold.reopen());
      assert.equal(await cold.checksum(), await warm.checksum());
    }
  });
}
