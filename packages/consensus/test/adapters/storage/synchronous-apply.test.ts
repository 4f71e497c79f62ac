import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { LmdbStateMachine } from '../../../../lmdb/src/index.ts';
import { openFixture } from '../../../../lmdb/test/state/transaction-fixture.ts';
import { MemStateMachine } from '../../../src/adapters/storage/memory/index.ts';
import { normalEntry } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import { msgpackCodec } from '../../../src/data/msgpack-codec.ts';
import { startNode } from '../../../src/index.ts';
import { Driven } from '../../support/driven.ts';

type State = Map<string, number>;

const initialState = (): State => new Map();
const asyncApplyError = {
  name: 'TypeError',
  message: /apply must be a function that is neither async .* not an async function/,
};

describe('an apply that returns a promise', () => {
  test('is rejected by the compiler and at startup', async () => {
    const place = { id: 1, address: '127.0.0.1:1', peers: ['127.0.0.1:1'], directory: null };
    const apply = async (state: State, key: string) => state.set(key, 1).size;
    // @ts-expect-error: it is async
    assert.throws(() => new MemStateMachine({ initialState, apply }), asyncApplyError);
    // @ts-expect-error: it is async
    assert.throws(() => new LmdbStateMachine({ directory: 'none', apply: async () => 1 }), asyncApplyError);
    // @ts-expect-error: it is async
    await assert.rejects(startNode({ ...place, initialState, apply }), asyncApplyError);
    // A function that returns a promise is assignable here, so only the run-time check catches this.
    const validate = async () => undefined;
    assert.throws(() => new MemStateMachine({ initialState, apply: () => 1, validate }), /validate must be .* async/);
    const sometimes = (state: State, key: string) => state.get(key) ?? Promise.resolve(1);
    // @ts-expect-error: it may return a promise
    assert.ok(new MemStateMachine({ initialState, apply: sometimes }));
  });

  test('stops an in-memory state machine, whose state the promise could still modify', async () => {
    const machine = new Driven(
      new MemStateMachine<State, null, unknown>({
        initialState,
        apply: () => Promise.reject(new Error()),
      }),
    );
    const codec = msgpackCodec<null, unknown>();
    await machine.open();
    const entry = normalEntry(logId(1, 1), 0, codec.encodeRequest(null));
    assert.throws(
      () => machine.apply([entry]),
      /must be synchronous: the node stops.* fix apply and restart all nodes/,
    );
    assert.equal(machine.applied().lastApplied.index, 0);
  });

  test('fails only that request with an on-disk state, and cannot write later', async (context) => {
    const fixture = await openFixture(context);
    const { promise: later, resolve } = Promise.withResolvers<unknown>();
    const request = fixture.apply(async (transaction) => {
      const rows = transaction.table<string, number>('t');
      rows.put('before', 1);
      await null;
      try {
        rows.put('after', 1);
      } catch (error) {
        resolve(error);
        throw error;
      }
    });
    await assert.rejects(request, /must be synchronous: the request was not applied/);
    assert.match(String(await later), /the transaction is closed/);
    await fixture.apply((transaction) => transaction.table<string, number>('t').put('next', 1));
    const rows = fixture.machine.read((transaction) => [...transaction.table('t').range()]);
    assert.deepEqual(rows, [['next', 1]]);
  });
});
