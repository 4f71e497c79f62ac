// Commands whose writes far outnumber the places that they change, and commands that transfer binary data.
// biome-ignore-all lint/suspicious/noExplicitAny: the commands work on values of every shape
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { Journal } from '../../src/journal/journal.ts';
import { Transaction } from '../../src/journal/transaction.ts';
import { initialState, RandomCommand, signature } from './random-commands.ts';

const SIZE = 300;
const numbers = () => Array.from({ length: SIZE }, (_, at) => at);
const newState = () => ({
  list: numbers(),
  rows: numbers().map((cents) => ({ cents })),
  map: new Map(numbers().entries()),
  total: 0,
});

const LOOPS: Record<string, (state: any, round: number) => unknown> = {
  'a native splice': ({ list }, round) => round % 2 || Array.prototype.splice.call(list, 0, 1),
  reverse: ({ list }) => list.reverse(),
  'a replacement of all items': ({ list }, round) => list.splice(0, SIZE, ...numbers().fill(round)),
  'an insertion of new objects': ({ rows }, round) => rows.splice(5, 0, { cents: rows.pop().cents + round }),
  'a sum': (state) => numbers().map((number) => Reflect.set(state, 'total', state.total + number)),
  'the entries of a Map': ({ map }, round) => numbers().map((key) => map.set(key, round)),
  'moves within a Map': ({ map }, round) => numbers().map((key) => map.delete(key % 7) && map.set(key % 7, round)),
};

for (const [name, step] of Object.entries(LOOPS)) {
  test(`the records of a loop over ${name} do not grow with its rounds`, (t) => {
    const run = (state: object): void => numbers().forEach((round) => void step(state, round));
    const [state, expected] = [newState(), newState()];
    const journal = new Journal(assert.fail);
    const records = t.mock.method(Transaction.prototype as any, 'onUndo');
    journal.attempt(state, run, () => true);
    assert.ok(records.mock.callCount() < 2000, `${records.mock.callCount()} records`);
    assert.equal(signature(state), signature(expected));
    journal.attempt(state, run, () => false);
    run(expected);
    assert.equal(signature(state), signature(expected));
  });
}

test('random commands are undone after their repeated writes have stopped being recorded', () => {
  for (let seed = 1; seed <= 10; seed += 1) {
    const state = Object.assign(initialState(), { spare: 0 });
    const before = signature(state);
    const run = (view: any): void => {
      for (let round = 0; round < 200; round += 1) {
        for (let count = 0; count < 20; count += 1) {
          view.spare = count;
          view.list.reverse();
          view.map.set('k1', count);
          view.dictionary.k1 = count;
        }
        const parts = { ...view };
        new RandomCommand(seed * 1000 + round, false).run(view, 5);
        Object.assign(view, parts);
      }
    };
    new Journal(assert.fail).attempt(state, run, () => true);
    assert.equal(signature(state), before, `seed ${seed}`);
  }
});

const TRANSFERS: Record<string, (buffer: any) => ArrayBuffer> = {
  transfer: (buffer) => buffer.transfer(2),
  transferToFixedLength: (buffer) => buffer.transferToFixedLength(2),
  structuredClone: (buffer) => structuredClone(buffer, { transfer: [buffer] }),
};

for (const [name, transfer] of Object.entries(TRANSFERS)) {
  test(`${name} detaches a buffer of the state only if its command succeeds`, () => {
    const seats = Uint8Array.of(1, 2);
    const state = { seats };
    const journal = new Journal(assert.fail);
    const move = (view: typeof state): void => {
      view.seats = new Uint8Array(transfer(view.seats.buffer));
      const own = new ArrayBuffer(2);
      transfer(own);
      assert.ok(own.detached);
    };
    journal.attempt(state, move, () => true);
    journal.read(state, (view) => transfer(view.seats.buffer));
    assert.deepEqual(state, { seats: Uint8Array.of(1, 2) });
    journal.attempt(state, move, () => false);
    assert.deepEqual([state, seats.length], [{ seats: Uint8Array.of(1, 2) }, 0]);
  });
}

test('a Float16Array is binary data', () => {
  const codec = msgpackCodec();
  const state = { weights: Float16Array.of(1) };
  const journal = new Journal(assert.fail);
  const weights = codec.decodeRequest(codec.encodeRequest(Float16Array.of(0.5, 2)));
  journal.attempt(state, (view) => void Object.assign(view, { weights }), Boolean);
  journal.attempt(state, (view) => view.weights.fill(7), Boolean);
  assert.deepEqual(state.weights, Float16Array.of(0.5, 2));
});
