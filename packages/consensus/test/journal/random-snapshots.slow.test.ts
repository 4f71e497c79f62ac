// Applies random requests of every kind during overlapping snapshots and checksums. JOURNAL_SEEDS sets the number of seeds.
// biome-ignore-all lint/suspicious/noExplicitAny: the commands work on values of every shape
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { TEST_SEED } from '../../../../test/support/random.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { DrivenApp } from './driven-app.ts';
import { initialState, RandomCommand, signature } from './random-commands.ts';

const SEEDS = Number(process.env['JOURNAL_SEEDS'] ?? 30);
const ROWS = 70;

/** The text spreads the rows over several chunks, and makes a checksum yield before it reaches them. */
function paddedState(): any {
  const rowOf = (id: number) => ({ text: 'x'.repeat(4000), data: id % 10 === 0 ? initialState() : { list: [{ id }] } });
  return {
    text: 'x'.repeat(1_300_000),
    near: initialState(),
    rows: new Map(Array.from({ length: ROWS }, (_, id) => [id, rowOf(id)])),
  };
}

/** Changes objects inside and outside of the large `Map`, and moves them from one side to the other. */
function changeRandomly(state: any, seed: number): void {
  const random = new SeededRandom(seed);
  const row = state.rows.get(random.below(ROWS));
  const name = `from row ${random.below(3)}`;
  random.pick([
    () => new RandomCommand(seed, seed % 2 === 0).run(state.near),
    () => new RandomCommand(seed, seed % 2 === 0).run(row),
    () => new RandomCommand(seed, true).run(state[name] ?? row),
    () => Reflect.set(state, name, random.pick([row, { wrapped: [row] }])),
    () => Reflect.set(row, 'near', state.near),
  ])();
}

const { command, define } = appBuilder(paddedState);
const ring = command({ run: () => undefined });
const change = command({
  run(state, { seed, ending }: { seed: number; ending: string }, { schedule, cancel }) {
    changeRandomly(state, seed);
    schedule(`timer ${seed % 3}`, ring, undefined, { atMs: 0 });
    cancel(`timer ${(seed >> 2) % 3}`);
    assert.notEqual(ending, 'throws');
    return ending === 'rejects' ? reject({ code: 'NO' }) : null;
  },
});
/** A migration must not throw, and only the commands of even seeds tolerate frozen objects. */
const migrate = (state: any): void => {
  for (let seed = 0; seed < 20; seed += 2) {
    changeRandomly(state, seed);
  }
};
const app = define({ commands: { change, ring }, versions: { min: 1, max: 2 }, migrations: { 2: migrate } });

async function applyRandomly(driven: DrivenApp<any>, random: SeededRandom, bypassOneIn: number): Promise<void> {
  const input = { seed: random.below(1e6), ending: random.pick(['succeeds', 'succeeds', 'rejects', 'throws']) };
  const request = { command: 'change', input };
  if (random.below(bypassOneIn) > 0) {
    assert.equal(driven.apply([request]), undefined);
  } else if (random.below(40) === 0) {
    await driven.apply([driven.machine.activationRequest?.(1, 2)]);
  } else {
    await (random.below(2) === 0 ? driven.apply([{ ...request, rollsBack: false }]) : driven.apply([request], 6));
  }
  if (random.below(10) === 0) {
    try {
      driven.machine.read?.((view) => changeRandomly(view, input.seed + 1));
    } catch (error) {
      assert.match(String(error), /a query tried to change the state/);
    }
  }
}

async function checkSeed(seed: number): Promise<void> {
  const random = new SeededRandom(seed);
  const bypassOneIn = random.pick([2, 5, 20, 1e9]);
  const host = seed % 2 === 0 ? {} : { group: { kind: 'kind', key: 'key' } };
  const [driven, restored] = [await DrivenApp.open(app, host), await DrivenApp.open(app, host)];
  const start = async () => {
    const expected = { bytes: await driven.bytes(), state: driven.inspect((state) => signature(state)) };
    return { expected, checksum: driven.machine.checksum?.(), ...(await driven.snapshot()) };
  };
  const open = new Set([await start()]);
  for (let startsLeft = 2; open.size > 0;) {
    for (let count = random.below(6); count > 0; count -= 1) {
      await applyRandomly(driven, random, bypassOneIn);
    }
    if (startsLeft > 0 && random.below(8) === 0) {
      startsLeft -= 1;
      open.add(await start());
    }
    const taken = random.pick([...open]);
    const hasMore = await taken.readChunk();
    if (!hasMore) {
      open.delete(taken);
      const bytes = await taken.readAll();
      await restored.restore(bytes);
      assert.ok(
        restored.inspect((state) => signature(state)) === taken.expected.state,
        `seed ${seed}: the state differs`,
      );
      assert.ok(bytes.equals(taken.expected.bytes), `seed ${seed}: the bytes differ`);
      const [checksum, expected] = await Promise.all([taken.checksum, restored.machine.checksum?.()]);
      assert.equal(checksum?.value, expected?.value, `seed ${seed}: the checksum differs`);
    }
  }
}

test('a snapshot restores the state at its index, whatever is applied meanwhile', async () => {
  for (let count = 0; count < SEEDS; count += 1) {
    await checkSeed((TEST_SEED - 1) * SEEDS + count + 1);
  }
});
