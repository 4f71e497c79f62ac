/** Snapshots and checksums of a typed application, beside its commands. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppHost, appBuilder, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { StateCopy } from '../../src/adapters/storage/memory/copy-on-write.ts';
import { ChecksumAbandonedError } from '../../src/base/ports/state-machine.ts';
import { eventsOf } from '../app/support.ts';
import { FakeTime } from '../support/fake-time.ts';
import { DrivenApp } from './driven-app.ts';

const rowOf = (id: number) => ({
  count: id,
  inner: { count: 0 },
  list: [1, 2],
  at: new Date(0),
  bytes: new Uint8Array(2),
  tags: new Set(['a']),
  map: new Map([['a', 1]]),
});
type Row = ReturnType<typeof rowOf>;

interface State {
  readonly rows: Map<number, Row>;
  kept: Row[];
  readonly bulk: Uint8Array[];
}
type Change = (state: State) => unknown;

/** More than a bypass may expose. */
const tooLarge = (): Uint8Array[] => [new Uint8Array(1024 * 50_001)];

const rowIn = ({ rows }: State): Row => rows.get(50) ?? assert.fail();

/** An application whose commands and migration run the function that was last passed to `call`. */
async function scripted(bulk: () => Uint8Array[] = () => [], host: AppHost = {}) {
  let change: Change = () => undefined;
  const rows = () => new Map(Array.from({ length: 64 }, (_, id) => [id, rowOf(id)]));
  const { command, define } = appBuilder((): State => ({ rows: rows(), kept: [], bulk: bulk() }));
  const run = command({ run: (state) => change(state) });
  const migrations = { 2: (state: State) => void change(state) };
  const driven = await DrivenApp.open(define({ commands: { run }, versions: { min: 1, max: 2 }, migrations }), host);
  const call = (next: Change, request: unknown = { command: 'run' }, clusterVersion = 7) => {
    change = next;
    return driven.apply([request], clusterVersion);
  };
  const bypass = (next: Change) => call(next, { command: 'run', rollsBack: false });
  return { driven, call, bypass };
}
type Scripted = Awaited<ReturnType<typeof scripted>>;

async function assertPreserved({ driven }: Scripted, apply: () => unknown): Promise<void> {
  const expected = await driven.bytes();
  const { readAll } = await driven.snapshot();
  await apply();
  assert.ok((await readAll()).equals(expected), 'the snapshot includes a later change');
  assert.ok(!(await driven.bytes()).equals(expected), 'the request changed nothing');
}

const CHANGES: Readonly<Record<string, (row: Row) => unknown>> = {
  'an assignment': (row) => (row.inner.count += 1),
  'a deletion': (row) => Reflect.deleteProperty(row.inner, 'count'),
  'a method of an array': (row) => row.list.shift(),
  'the reordering of an array': (row) => row.list.reverse().length,
  'the freezing of an object': (row) => void Object.freeze(row.inner),
  'the freezing of a Map': (row) => void Object.freeze(row.map),
  'a change of a date': (row) => row.at.setTime(1),
  'a change of binary data': (row) => (row.bytes[0] = 1),
  'a method of a Set': (row) => row.tags.clear(),
  'a method of Map.prototype': (row) => void Map.prototype.set.call(row.map, 'a', 2),
};

const CALLERS: Readonly<Record<string, (subject: Scripted, change: Change) => unknown>> = {
  'a command': ({ call }, change) => call(change),
  'a command with `rollsBack: false`': ({ bypass }, change) => bypass(change),
  'an entry before cluster version 7': ({ call }, change) => call(change, { command: 'run' }, 6),
  'a migration': ({ call, driven }, change) => call(change, driven.machine.activationRequest?.(1, 2)),
};

for (const [caller, apply] of Object.entries(CALLERS)) {
  describe(`a snapshot excludes what ${caller} does meanwhile`, () => {
    for (const [name, change] of Object.entries(CHANGES)) {
      test(name, async () => {
        const subject = await scripted();
        await assertPreserved(subject, () => apply(subject, (state) => change(rowIn(state))));
      });
    }
  });
}

test('a snapshot excludes a change that follows a rollback', async () => {
  const subject = await scripted();
  const change: Change = (state) => (rowIn(state).count += 1);
  await assertPreserved(subject, async () => {
    await subject.call((state) => [change(state), reject({ code: 'NO' })][1]);
    await subject.call(change);
  });
});

describe('a snapshot excludes the change that a bypass makes', () => {
  const changeKept: Change = ({ kept }) => kept.map((row) => (row.inner.count += 1));

  test('inside an object that a command has changed before', async () => {
    const subject = await scripted();
    await assertPreserved(subject, async () => {
      await subject.call((state) => (rowIn(state).count += 1));
      await subject.bypass((state) => (rowIn(state).inner.count += 1));
    });
  });

  const MOVES: Readonly<Record<string, Change>> = {
    directly: (state) => state.kept.push(rowIn(state)),
    'inside a new object': (state) => Reflect.set(state, 'kept', [rowIn(state)]),
  };
  for (const [how, move] of Object.entries(MOVES)) {
    test(`to a row that a command has taken out of its Map ${how}`, async () => {
      const subject = await scripted();
      await assertPreserved(subject, async () => {
        await subject.bypass(changeKept);
        await subject.call(move);
        await subject.bypass(changeKept);
      });
    });
  }
});

test('a snapshot copies only the plain objects that a command changes', async (t) => {
  const { driven, call } = await scripted();
  const [save, expose] = [t.mock.method(StateCopy.prototype, 'save'), t.mock.method(StateCopy.prototype, 'expose')];
  const { snapshot } = await driven.snapshot();
  await call((state) => (rowIn(state).inner.count = rowIn(state).list.length));
  const saved = new Set(save.mock.calls.map(({ arguments: [object] }) => object));
  driven.inspect((state) => assert.deepEqual(saved, new Set([state.rows, rowIn(state).inner])));
  assert.equal(expose.mock.callCount(), 0);
  await snapshot.close();
});

describe('with much data outside of large Maps', () => {
  test('commands do not wait for a snapshot or a checksum, however many objects they change', async () => {
    const { command, define } = appBuilder(() => ({ list: Array.from({ length: 50_001 }, () => ({ count: 0 })) }));
    const count = command({ run: ({ list }) => list.forEach((item) => void Reflect.set(item, 'count', 1)) });
    const driven = await DrivenApp.open(define({ commands: { count } }));
    const expected = [await driven.bytes(), await driven.machine.checksum?.()];
    const checksum = driven.machine.checksum?.(false);
    const { snapshot, readAll } = await driven.snapshot();
    assert.equal(driven.apply([{ command: 'count' }]), undefined);
    assert.deepEqual([await readAll(), await checksum], expected);
    assert.equal(snapshot.pauseReason, undefined);
  });

  test('a bypass waits for the snapshot, and the commands behind it keep their order', async () => {
    const { driven, call } = await scripted(tooLarge);
    await call((state) => (rowIn(state).count += 1));
    const { snapshot, readChunk } = await driven.snapshot();
    const applied = driven.apply([{ command: 'run' }, { command: 'run', rollsBack: false }, { command: 'run' }]);
    await readChunk();
    assert.match(snapshot.pauseReason ?? '', /outside of its large Maps/);
    assert.deepEqual(driven.responses, [51, 52]);
    await snapshot.close();
    await applied;
    assert.deepEqual(driven.responses, [51, 52, 53, 54]);
  });

  test('a checksum gives way to a bypass', async () => {
    const { driven, bypass } = await scripted(tooLarge);
    const checksum = driven.machine.checksum?.(false) ?? assert.fail();
    await Promise.all([bypass(() => 1), assert.rejects(checksum, ChecksumAbandonedError)]);
  });

  test('the node reports a pause that begins during the snapshot', async () => {
    const { command, define } = appBuilder(() => ({ list: Array.from({ length: 50_001 }, () => ['some text']) }));
    const count = command({ rollsBack: false, run: ({ list }) => list.length });
    const secondChunk = Promise.withResolvers<void>();
    const instantiate = (host?: AppHost) => {
      const instance = define({ commands: { count } }).instantiate(host);
      const snapshot = instance.stateMachine.snapshot;
      instance.stateMachine.snapshot = async (applied) => {
        const view = await snapshot(applied);
        const chunks = view.chunks();
        view.chunks = async function* () {
          for await (const chunk of chunks) {
            yield chunk;
            await secondChunk.promise;
          }
        };
        return view;
      };
      return instance;
    };
    const cluster = await startTestCluster({ app: { instantiate }, nodes: 1 });
    const node = cluster.node(1);
    const pauses = eventsOf(node, 'snapshot-pauses-writes');
    await cluster.run(node.commands.count());
    const building = node.raft.trigger().snapshot();
    await cluster.advance(100);
    const counting = node.commands.count();
    await cluster.advance(100);
    secondChunk.resolve();
    await cluster.run(Promise.all([building, counting]));
    assert.equal(pauses.length, 1);
  });
});

test('commands wait for a snapshot if Set.prototype has an unknown method', async (t) => {
  const { driven, call } = await scripted();
  Object.defineProperty(Set.prototype, 'first', { value: () => undefined, configurable: true });
  t.after(() => Reflect.deleteProperty(Set.prototype, 'first'));
  const { snapshot } = await driven.snapshot();
  const applied = call(() => 1);
  assert.deepEqual(driven.responses, []);
  assert.match(snapshot.pauseReason ?? '', /^Set.prototype has a member 'first'/);
  await Promise.all([snapshot.close(), applied]);
});

test('a snapshot rests only while requests are applied, and at most twice as long as it works', async () => {
  const time = new FakeTime();
  const bulk = () => Array.from({ length: 70 }, () => new Uint8Array(64 * 1024));
  const { driven, call } = await scripted(bulk, { clock: time, timers: time });
  const restedMs = async (afterChunk: () => unknown): Promise<number> => {
    const { readChunk, snapshot } = await driven.snapshot();
    const startedMs = time.nowMs();
    for (let count = 0; count <= 12; count += 1) {
      await time.run(readChunk());
      time.spend(0.5);
      await afterChunk();
    }
    await snapshot.close();
    return time.nowMs() - startedMs - 6.5;
  };
  assert.deepEqual([await restedMs(() => null), await restedMs(() => call(() => 1))], [0, 12]);
});
