import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, test } from 'node:test';
import { runSuite } from '../../../../../testing/src/conformance/conformance-suite.ts';
import { stateMachineSuite } from '../../../../../testing/src/conformance/state-machine/suite.ts';
import {
  type ApplyContext,
  MemStateMachine,
  type MemStateMachineOptions,
} from '../../../../src/adapters/storage/memory/index.ts';
import { ConsensusError, StorageError } from '../../../../src/base/errors.ts';
import { FailedRequest } from '../../../../src/base/ports/apply-function.ts';
import type { Codec } from '../../../../src/base/ports/codec.ts';
import { blankEntry, type Entry, membershipEntry, normalEntry } from '../../../../src/core/entry.ts';
import { logId } from '../../../../src/core/ids.ts';
import { EMPTY_MEMBERSHIP } from '../../../../src/core/membership/membership.ts';
import { msgpackCodec } from '../../../../src/data/msgpack-codec.ts';
import { Driven } from '../../../support/driven.ts';

interface Put {
  readonly key: string;
  readonly value: number;
}

/** Runs the conformance suite for one kind of state. `put` modifies the state and returns the previous value. */
function conforms<State>(
  name: string,
  options: Omit<MemStateMachineOptions<State, Put, number | null>, 'apply'>,
  put: (state: State, request: Put) => number | null,
): void {
  const create = () => {
    const machine = new MemStateMachine<State, Put, number | null>({
      ...options,
      apply: (state, request) => {
        if (request.key === 'fail') {
          throw new Error('a request that fails');
        }
        return put(state, request);
      },
    });
    return { make: () => machine, readState: () => machine.state };
  };
  const suite = stateMachineSuite<Put, number | null>({
    create,
    codec: msgpackCodec(),
    makeRequest: (number) => ({ key: `key ${number % 7000}`, value: number }),
    makeFailingRequest: () => ({ key: 'fail', value: 0 }),
    persistent: false,
  });
  describe(`MemStateMachine with ${name}`, () => runSuite(suite, test));
}

conforms<Map<string, number>>('a Map', { initialState: () => new Map() }, putInMap);

conforms<Set<string>>('a Set', { initialState: () => new Set() }, (state, { key, value }) => {
  const before = state.size;
  state.add(`${key} ${value}`);
  return before;
});

conforms<{ count: number; readonly byKey: Record<string, number> }>(
  'a plain object',
  { initialState: () => ({ count: 0, byKey: {} }) },
  (state, { key, value }) => {
    const before = state.byKey[key] ?? null;
    state.byKey[key] = value;
    state.count += 1;
    return before;
  },
);

interface Stored {
  readonly value: number;
}

conforms<Map<string, Stored>>('a Map of objects', { initialState: () => new Map() }, putObject);

conforms<{ count: number; readonly byKey: Map<string, Stored>; readonly keys: string[] }>(
  'an object of containers',
  { initialState: () => ({ count: 0, byKey: new Map(), keys: [] }) },
  (state, request) => {
    state.count += 1;
    state.keys.push(request.key);
    return putObject(state.byKey, request);
  },
);

conforms<Map<string, number>>(
  'custom snapshot hooks',
  {
    initialState: () => new Map(),
    *snapshot(state) {
      yield { entries: state.size };
      yield* state;
    },
    restore: restoreMap,
  },
  putInMap,
);

conforms<Map<string, number>>(
  'detached snapshot hooks',
  {
    initialState: () => new Map(),
    snapshot: (state) => [...state],
    isSnapshotDetached: true,
    restore: restoreMap,
  },
  putInMap,
);

describe('MemStateMachine', () => {
  test('applies synchronously and returns a plain array', async () => {
    const machine = await openMachine(putInMap);
    assert.deepEqual(machine.apply([put(1, 'a', 1), blankEntry(logId(1, 2), 0), put(3, 'a', 2)]), [null, undefined, 1]);
    assert.deepEqual([...machine.state], [['a', 2]]);
  });

  test('passes the LogId, time and version of the entry to apply', async () => {
    const seen: ApplyContext[] = [];
    const machine = await openMachine((_state, _request, context) => seen.push(context));
    await machine.apply([
      blankEntry(logId(3, 1), 5),
      normalEntry(logId(3, 2), 17, codec.encodeRequest({ key: '', value: 0 })),
    ]);
    assert.deepEqual(seen, [{ logId: logId(3, 2), timeMs: 17, version: 1, nonce: 0 }]);
  });

  test('does not call apply for blank and membership entries, and returns no response for them', async () => {
    const machine = await openMachine(() => assert.fail('called'));
    const entries = [blankEntry(logId(1, 1), 0), membershipEntry(logId(1, 2), 0, EMPTY_MEMBERSHIP)];
    assert.deepEqual(machine.apply(entries), [undefined, undefined]);
  });

  test('fails on a request that cannot be decoded, instead of using a default', async () => {
    const machine = await openMachine(putInMap);
    const corrupt = normalEntry(logId(1, 2), 0, new Uint8Array([0xc1, 0xff]));
    assert.throws(
      () => machine.apply([put(1, 'a', 1), corrupt]),
      (error) => {
        return ConsensusError.is(error) && ConsensusError.is(error.cause) && error.cause.code === 'SERIALIZATION';
      },
    );
    assert.deepEqual([...machine.state], [['a', 1]]);
  });

  test('wraps any codec error in an error that names the entry', async () => {
    const broken: Codec<Put, unknown> = {
      ...codec,
      decodeRequest: () => {
        throw new RangeError('out of bounds');
      },
    };
    const machine = await openMachine(putInMap, { usedCodec: broken });
    assert.throws(() => machine.apply([put(1, 'a', 1)]), {
      code: 'STORAGE',
      message: /entry 1:1: .*cannot be decoded/,
    });
  });

  test('fails only the request whose apply throws, and keeps its earlier changes', async () => {
    const machine = await openMachine((state, request) => {
      putInMap(state, request);
      if (request.key === 'bad') {
        throw Object.assign(new Error('out of stock'), { code: 'STOCK', left: state });
      }
      return null;
    });
    const [, failed, after] = await machine.apply([put(1, 'a', 1), put(2, 'bad', 2), put(3, 'c', 3)]);
    assert.ok(failed instanceof FailedRequest && !failed.isUndone);
    assert.deepEqual(failed.thrown, { name: 'Error', message: 'out of stock', fields: { code: 'STOCK', left: {} } });
    assert.equal(after, null);
    assert.deepEqual([...machine.state.keys()], ['a', 'bad', 'c']);
  });

  test('stops at the first apply that throws with fatalApplyErrors, and keeps the earlier entries', async () => {
    const failure = new Error('out of stock');
    const machine = await openMachine(
      (state, request) => {
        if (request.key === 'bad') {
          throw failure;
        }
        return putInMap(state, request);
      },
      { fatalApplyErrors: true },
    );
    assert.throws(() => machine.apply([put(1, 'a', 1), put(2, 'bad', 2), put(3, 'c', 3)]), {
      code: 'STORAGE',
      message: /entry 1:2: out of stock/,
      cause: failure,
    });
    for (const call of [async () => machine.apply([put(1, 'b', 2)]), () => machine.snapshot()]) {
      await assert.rejects(call, { code: 'STORAGE', cause: failure });
    }
  });

  test('stops on an error that may be specific to this node, even if the application wraps it', async () => {
    const recurse = (): number => 1 + recurse();
    const errors: readonly (() => unknown)[] = [
      recurse,
      () => new Uint8Array(2 ** 52),
      () => readFileSync('/there is no such file'),
      () => {
        throw new StorageError('the disk is gone');
      },
    ];
    for (const fail of errors) {
      const machine = await openMachine(() => {
        try {
          return fail();
        } catch (cause) {
          throw new Error('it went wrong', { cause });
        }
      });
      assert.throws(() => machine.apply([put(1, 'a', 1)]), /it went wrong/);
      assert.equal(machine.applied().lastApplied.index, 0);
    }
  });

  test('rejects an entry that does not follow the last applied entry', async () => {
    for (const index of [1, 2, 4]) {
      const machine = await openMachine(putInMap);
      await machine.apply([put(1, 'a', 1), put(2, 'b', 2)]);
      assert.throws(() => machine.apply([put(index, 'c', 3)]), { code: 'STORAGE' });
      assert.equal(machine.state.size, 2);
    }
  });

  test('starts from the initial state on every open', async () => {
    const machine = await openMachine(putInMap);
    await machine.apply([put(1, 'a', 1)]);
    await assert.rejects(() => machine.open(), { code: 'STORAGE' });
    await machine.close();
    assert.equal((await machine.open()).lastApplied.index, 0);
    assert.equal(machine.state.size, 0);
  });

  test('rejects a class instance as the state, and snapshot without restore or vice versa', () => {
    class Ledger {}
    const initialState = () => new Ledger();
    const apply = () => null;
    assert.throws(() => new MemStateMachine({ initialState, apply }), /Ledger/);
    assert.throws(() => new MemStateMachine({ initialState, apply, snapshot: () => [] }), TypeError);
    assert.throws(() => new MemStateMachine({ initialState, apply, restore: initialState }), TypeError);
    assert.ok(new MemStateMachine({ initialState, apply, snapshot: () => [], restore: initialState }));
  });

  test('throws a ConsensusError when it is used after close', async () => {
    const machine = await openMachine(putInMap);
    await machine.close();
    assert.throws(
      () => machine.apply([put(1, 'a', 1)]),
      (error) => ConsensusError.is(error),
    );
  });
});

const codec: Codec<Put, unknown> = msgpackCodec();

async function openMachine(
  apply: (state: Map<string, number>, request: Put, context: ApplyContext) => unknown,
  { usedCodec = codec, ...options }: { usedCodec?: Codec<Put, unknown>; fatalApplyErrors?: boolean } = {},
): Promise<Driven<Put, unknown, Map<string, number>>> {
  const machine = new Driven(
    new MemStateMachine({ ...options, initialState: () => new Map<string, number>(), apply }),
    usedCodec,
  );
  await machine.open();
  return machine;
}

function put(index: number, key: string, value: number): Entry {
  return normalEntry(logId(1, index), 0, codec.encodeRequest({ key, value }));
}

function putInMap(state: Map<string, number>, { key, value }: Put): number | null {
  const before = state.get(key) ?? null;
  state.set(key, value);
  return before;
}

function putObject(state: Map<string, Stored>, { key, value }: Put): number | null {
  const before = state.get(key)?.value ?? null;
  state.set(key, { value });
  return before;
}

async function restoreMap(parts: AsyncIterable<unknown>): Promise<Map<string, number>> {
  const state = new Map<string, number>();
  for await (const part of parts) {
    if (Array.isArray(part)) {
      state.set(part[0], part[1]);
    }
  }
  return state;
}
