/** Tests what the suites skip, accept and report. Mutants test that their cases detect bugs. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ConsensusNodeBuilder, CorruptionError, msgpackCodec } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from 'zlayer-consensus/storage/memory';
import { skippedCases } from '../../../../test/support/skipped-cases.ts';
import { forEachCrashPoint } from '../../src/conformance/crash-points.ts';
import {
  type CapabilityOptions,
  type ConformanceSuite,
  logStoreSuite,
  snapshotStoreSuite,
  stateMachineSuite,
} from '../../src/conformance/index.ts';

describe('notCovered', () => {
  const create = () => assert.fail('listing the cases must not create a fixture');
  const requests = { codec: msgpackCodec<number, number>(), makeRequest: () => 1, makeFailingRequest: () => 0 };
  const reasonsOf = (suite: ConformanceSuite) =>
    [...new Set(skippedCases(suite).map(({ reason }) => /\((.+)\)$/.exec(reason)?.[1]))].toSorted();

  for (const [makeSuite, optional] of [
    [logStoreSuite, ['corruption', 'crash', 'faults', 'lock']],
    [snapshotStoreSuite, ['corruption', 'crash', 'faults', 'lock']],
    [stateMachineSuite<number, number>, ['crash', 'faults', 'lock']],
  ] as const) {
    test(`of ${makeSuite.name} names the option that each skipped case needs`, () => {
      const own = makeSuite.name === 'stateMachineSuite' ? requests : ({} as typeof requests);
      const reasons = (options: CapabilityOptions) => reasonsOf(makeSuite({ ...own, ...options, create }));
      assert.deepEqual(reasons({ persistent: false }), ['persistent: false']);
      assert.deepEqual(
        reasons({ persistent: true }),
        optional.map((name) => `capabilities: no '${name}'`),
      );
      assert.deepEqual(reasons({ persistent: true, capabilities: optional }), ["capabilities: no 'crash-points'"]);
      assert.deepEqual(reasons({ persistent: true, capabilities: [...optional, 'crash-points'] }), []);
    });
  }

  test('names the members that no case tests', () => {
    const names = snapshotStoreSuite({ create, persistent: true }).notCovered.map(({ name }) => name);
    assert.deepEqual(
      [names.includes('SnapshotStore.remove'), names.includes('SnapshotStore.saveVerdict')],
      [true, false],
    );
  });

  test('has the cases that need a failing request', () => {
    const suite = stateMachineSuite({ ...requests, create, persistent: false, makeFailingRequest: null });
    assert.deepEqual(reasonsOf(suite), ['makeFailingRequest: null', 'persistent: false']);
  });
});

describe('the suites accept', () => {
  const options = { persistent: true, capabilities: ['corruption'] } as const;

  test('a log store that detects corruption only when it reads', async (t) => {
    const create = () => {
      const store = new MemLogStore();
      const corrupt = ({ index }: { index: number }) =>
        void t.mock.method(store, 'read', () => Promise.reject(new CorruptionError(`entry ${index}`)));
      return { make: () => store, corrupt };
    };
    await runCase(logStoreSuite({ ...options, create }), 'reports a missing entry');
  });

  test('a snapshot store that resumes corrupt bytes, if its checksum reveals them', async (t) => {
    const create = () => {
      const store = new MemSnapshotStore();
      const createWriter = store.create.bind(store);
      const createCorrupt: typeof createWriter = async (meta, codecId) => {
        const writer = await createWriter(meta, codecId);
        await writer.write(new Uint8Array(8));
        return writer;
      };
      return { make: () => store, corrupt: () => void t.mock.method(store, 'create', createCorrupt, { times: 1 }) };
    };
    await runCase(snapshotStoreSuite({ ...options, create }), 'resuming a truncated snapshot');
  });

  test('a snapshot store that repairs corruption, but not one that reports it without a code', async (t) => {
    const run = (corrupt: (store: MemSnapshotStore) => unknown) => {
      const create = () => {
        const store = new MemSnapshotStore();
        return { make: () => store, corrupt: () => void corrupt(store) };
      };
      return runCase(snapshotStoreSuite({ ...options, create }), 'rejects a truncated snapshot');
    };
    await run(() => undefined);
    const fail = () => Promise.reject(new RangeError('out of bounds'));
    await assert.rejects(() => run((store) => t.mock.method(store, 'latest', fail)), RangeError);
  });

  test('a state machine without a checksum method', async () => {
    const create = () => {
      const apply = (state: number[], request: number) => state.push(request);
      const machine = new MemStateMachine({ initialState: (): number[] => [], apply });
      Reflect.deleteProperty(machine, 'checksum');
      return { make: () => machine, readState: () => machine.state };
    };
    const requests = { codec: msgpackCodec<number, number>(), makeRequest: Number, makeFailingRequest: null };
    for (const { run } of stateMachineSuite({ ...requests, persistent: false, create })) {
      await run();
    }
  });
});

describe('the suites reject a store that keeps 32 bits of a term', () => {
  const narrow = <Value>(value: Value): Value =>
    JSON.parse(JSON.stringify(value), (key, member) => (key === 'term' ? member % 2 ** 32 : member));

  test('in its hard state', async (t) => {
    const store = new MemLogStore();
    const run = () =>
      runCase(logStoreSuite({ persistent: true, create: () => ({ make: () => store }) }), 'of a restored cluster');
    const save = store.saveHardState.bind(store);
    t.mock.method(store, 'saveHardState', (state: Parameters<typeof save>[0]) => save(narrow(state)));
    await assert.rejects(run, /2199023255553/);
  });

  for (const [method, words] of [
    ['create', 'indexes of a restored cluster'],
    ['saveVerdict', 'checksum of a restored cluster'],
    ['saveChecksum', 'checksum of a restored cluster'],
  ] as const) {
    test(`in the argument of a snapshot store's ${method}`, async (t) => {
      const store = new MemSnapshotStore();
      const original = store[method];
      t.mock.method(store, method, (...given: unknown[]) => Reflect.apply(original, store, narrow(given)));
      const suite = snapshotStoreSuite({ persistent: true, create: () => ({ make: () => store }) });
      await assert.rejects(runCase(suite, words), /2199023255553/);
    });
  }
});

describe('a failed case', () => {
  test('crashes a store on a frozen disk, instead of waiting for it to close', async (t) => {
    const crash = t.mock.fn();
    const create = () => ({ make: () => new MemLogStore(), crash, freezeAfter: () => assert.fail('cannot freeze') });
    const suite = logStoreSuite({ persistent: true, capabilities: ['crash', 'crash-points'], create });
    await assert.rejects(runCase(suite, 'any disk operation of the first open'), /cannot freeze/);
    assert.equal(crash.mock.callCount(), 1);
  });

  test('reports an operation that has no last crash point', async () => {
    await assert.rejects(() => forEachCrashPoint(async () => true), /did not finish/);
  });

  test('names the method that the fixture lacks for a declared capability', async () => {
    const create = () => ({ make: () => new MemLogStore() });
    const suite = logStoreSuite({ persistent: true, capabilities: ['crash'], create });
    await assert.rejects(runCase(suite, 'after a crash'), { name: 'TypeError', message: /crash\(\)/ });
  });

  for (const method of ['open', 'append'] as const) {
    test(`reports the error of ${method}, not that of close, and removes the fixture`, async (t) => {
      const store = new MemLogStore();
      t.mock.method(store, method, () => Promise.reject(new Error('disk full')));
      const close = t.mock.method(store, 'close', () => Promise.reject(new Error('cannot close')));
      const remove = t.mock.fn();
      const suite = logStoreSuite({ persistent: false, create: () => ({ make: () => store, remove }) });
      await assert.rejects(runCase(suite, 'returns entries of every kind'), /disk full/);
      assert.deepEqual([close.mock.callCount(), remove.mock.callCount()], [1, 1]);
    });
  }

  test('reports a seed that reproduces a random history', async () => {
    // Each new store is empty, so a crash loses everything.
    const create = () => ({ make: () => new MemLogStore(), crash: () => undefined });
    const failureOf = (seed: number): Promise<string> =>
      runCase(
        logStoreSuite({ persistent: true, capabilities: ['crash'], create, seed }),
        'histories with crashes',
      ).then(
        () => assert.fail('the loss was not detected'),
        (error: Error) => error.message,
      );
    const message = await failureOf(77);
    assert.match(message, /the store holds/);
    assert.equal(await failureOf(Number(/`seed: (\d+)`/.exec(message)?.[1])), message);
    assert.notEqual(await failureOf(1000), message);
  });
});

function runCase(suite: ConformanceSuite, words: string): Promise<void> {
  const found = [...suite].find(({ name }) => name.includes(words));
  assert.ok(found !== undefined, `no case is named '${words}'`);
  return found.run();
}

for (const [method, result] of [
  ['saveVerdict', undefined],
  ['loadVerdict', null],
  ['saveChecksum', undefined],
  ['loadChecksum', null],
  ['saveBackup', 'nowhere'],
] as const) {
  test(`the suite rejects a snapshot store whose ${method} does nothing`, async () => {
    const create = () => ({ make: () => Object.assign(new MemSnapshotStore(), { [method]: async () => result }) });
    const { cases } = snapshotStoreSuite({ create, persistent: false });
    const outcomes = await Promise.allSettled(cases.map(({ run }) => run()));
    assert.equal(outcomes.filter(({ status }) => status === 'rejected').length, 1);
  });

  test(`a node refuses a snapshot store without ${method}`, async () => {
    const snapshotStore = Object.assign(new MemSnapshotStore(), { [method]: undefined });
    const stateMachine = new MemStateMachine({ initialState: () => ({}), apply: () => null });
    const storage = { logStore: new MemLogStore(), snapshotStore };
    const building = new ConsensusNodeBuilder(1, 'a:1').buildWith(storage, stateMachine, new MemHub().network('a:1'));
    await assert.rejects(building, { code: 'CONFIG', message: new RegExp(`must have ${method}$`) });
  });
}
