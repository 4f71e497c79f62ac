/**
 * Background work whose call to the application or a store never settles, or always fails. The node must say what is stuck,
 * continue its other work, start no second call beside the first, and recover without a restart.
 */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { MemHub } from '../../src/adapters/network/memory/index.ts';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { ConsensusNodeBuilder } from '../../src/index.ts';
import { RecordingLogger } from '../support/fake-ports.ts';
import { FakeTime } from '../support/fake-time.ts';
import { override } from '../support/override.ts';

const STORAGE_TIMEOUT_MS = 1000;
/** Longer than the limit of any call. */
const STUCK_MS = 12 * STORAGE_TIMEOUT_MS;

type Call = 'apply' | 'snapshot' | 'chunks' | 'checksum' | 'tryMigration' | 'checkFiles' | 'freeBytes' | 'task';
type Fault = 'never settles' | 'always fails';

/** Starts a single node, in which `call` has the fault from `begin` until `repair`. */
async function start(t: TestContext, call: Call, fault: Fault, config: { readonly handoverTimeoutMs?: number } = {}) {
  const [time, logger] = [new FakeTime(), new RecordingLogger()];
  const repaired = Promise.withResolvers<void>();
  const faulty = { isOn: false, callCount: 0 };
  async function enter(called: Call): Promise<void> {
    if (called === call && faulty.isOn) {
      faulty.callCount += 1;
      await (fault === 'never settles' ? repaired.promise : Promise.reject(new Error('injected')));
    }
  }
  const inner = new MemStateMachine<number[], number, number>({
    clock: time,
    timers: time,
    initialState: () => [],
    apply: (list, value) => list.push(value),
    ...(call === 'tryMigration' && { versions: { min: 1, max: 2 }, migrations: { 2: () => undefined } }),
  });
  const machine = override<StateMachine<number, number, number[]>>(inner, {
    apply: (commands) => enter('apply').then(() => inner.apply(commands)),
    checksum: (mayPause) => enter('checksum').then(() => inner.checksum?.(mayPause) ?? null),
    tryMigration: (...given) => enter('tryMigration').then(() => inner.tryMigration(...given)),
    checkFiles: () => enter('checkFiles'),
    async snapshot(applied) {
      await enter('snapshot');
      const view = await inner.snapshot(applied);
      return override(view, {
        async *chunks() {
          await enter('chunks');
          yield* view.chunks();
        },
      });
    },
  });
  const usedBytes = t.mock.fn(async () => 0);
  const logStore = Object.assign(new MemLogStore(), {
    usedBytes,
    freeBytes: () => enter('freeBytes').then(() => 1e12),
  });
  const timeouts = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };
  const node = await time.run(
    new ConsensusNodeBuilder<number, number>(1, 'node-1')
      .withConfig({ ...timeouts, ...config, snapshotLogsSinceLast: 5, storageTimeoutMs: STORAGE_TIMEOUT_MS })
      .withPorts({ clock: time, timers: time })
      .withLogger(logger)
      .buildWith({ logStore, snapshotStore: new MemSnapshotStore() }, machine, new MemHub().network('node-1')),
  );
  const repair = (): void => {
    faulty.isOn = false;
    repaired.resolve();
  };
  t.after(() => {
    repair();
    return time.run(node.shutdown());
  });
  faulty.isOn = call === 'tryMigration';
  const bootstrapping = node.bootstrap();
  await (faulty.isOn ? time.until(() => faulty.callCount > 0) : time.run(bootstrapping));
  bootstrapping.catch(() => undefined);
  faulty.isOn = true;
  /** Writes regularly, and resolves with the number of writes that have succeeded. */
  const writeFor = async (durationMs: number): Promise<number> => {
    let count = 0;
    for (let elapsedMs = 0; elapsedMs < durationMs; elapsedMs += 200) {
      node.propose(1).then(
        () => ++count,
        () => undefined,
      );
      await time.advance(200);
    }
    return count;
  };
  const warnings = (): string =>
    logger.lines.flatMap(({ level, message }) => (level === 'warn' || level === 'error' ? message : [])).join('\n');
  return { time, node, faulty, enter, repair, writeFor, warnings, usedBytes };
}

/** `blocksWrites` is true if no request may be applied beside the call. */
const CASES: readonly (readonly [call: Call, fault: Fault, report: RegExp, blocksWrites?: boolean])[] = [
  ['apply', 'never settles', /apply is slow/, true],
  ['snapshot', 'never settles', /cannot build snapshots \(the state machine has made no progress/, true],
  ['snapshot', 'always fails', /cannot build snapshots \(injected/],
  ['chunks', 'never settles', /cannot build snapshots \(the state machine has made no progress/],
  ['chunks', 'always fails', /cannot build snapshots \(injected/],
  ['checksum', 'never settles', /checksum of its state \(it has not finished/],
  ['checksum', 'always fails', /checksum of its state \(injected/],
  ['tryMigration', 'never settles', /trying to activate a new version/, true],
  ['checkFiles', 'never settles', /trying to check its files/],
  ['freeBytes', 'never settles', /trying to measure its disk space/],
  ['freeBytes', 'always fails', /cannot measure its disk space/],
];

for (const [call, fault, report, blocksWrites = false] of CASES) {
  test(`a node whose ${call} ${fault} says so, and recovers`, async (t) => {
    const { node, faulty, repair, writeFor, warnings } = await start(t, call, fault);
    await writeFor(STUCK_MS);
    assert.match(warnings(), report);
    assert.equal(await writeFor(1000), blocksWrites ? 0 : 5);
    assert.equal(faulty.callCount === 1, fault === 'never settles');
    repair();
    await writeFor(5000);
    assert.deepEqual([await writeFor(1000), node.health()], [5, { ready: true, reasons: [] }]);
  });
}

for (const call of ['apply', 'tryMigration', 'checkFiles'] as const) {
  test(`a node whose ${call} fails stops, because its state is not known`, async (t) => {
    const { node, writeFor } = await start(t, call, 'always fails');
    await writeFor(1000);
    assert.match(String(node.signal.reason), /injected/);
  });
}

test('a node whose calls are healthy reports nothing', async (t) => {
  const { node, writeFor, warnings } = await start(t, 'task', 'never settles');
  node.whileLeader((signal) => new Promise((resolve) => signal.addEventListener('abort', resolve)));
  await writeFor(STUCK_MS);
  await node.raft.runtime.leaderWork.handOver(async () => undefined);
  await writeFor(STUCK_MS);
  assert.equal(warnings(), '');
});

test('a task of whileLeader that ends soon after its signal is not reported if handoverTimeoutMs is 0', async (t) => {
  const { time, node, writeFor, warnings } = await start(t, 'task', 'never settles', { handoverTimeoutMs: 0 });
  const task = t.mock.fn(
    (signal: AbortSignal) =>
      new Promise<void>((resolve) => signal.addEventListener('abort', () => time.setTimer(200, resolve))),
  );
  node.whileLeader(task);
  await time.until(() => task.mock.callCount() === 1);
  await time.run(
    node.raft.runtime.leaderWork.handOver(() => new Promise<void>((resolve) => time.setTimer(100, resolve))),
  );
  await writeFor(2000);
  assert.equal(task.mock.callCount(), 2);
  assert.doesNotMatch(warnings(), /after its signal aborted/);
});

test('a task of whileLeader that ignores its signal is reported, and starts again once it has ended', async (t) => {
  const { time, node, faulty, enter, repair, writeFor, warnings } = await start(t, 'task', 'never settles');
  const [stuck, other] = [t.mock.fn(() => enter('task')), t.mock.fn()];
  node.whileLeader(stuck);
  node.whileLeader(other);
  await time.until(() => faulty.callCount === 1);
  await time.run(node.raft.runtime.leaderWork.handOver(async () => undefined, 100));
  assert.equal(await writeFor(6000), 30);
  assert.match(warnings(), /a task of whileLeader is still running 5000 ms after its signal aborted/);
  assert.deepEqual([stuck.mock.callCount(), other.mock.callCount()], [1, 2]);
  repair();
  await time.until(() => stuck.mock.callCount() === 2);
});

test('the used disk space is measured once after a long suspension', async (t) => {
  const { time, node, usedBytes } = await start(t, 'task', 'never settles');
  time.spend(3_600_000);
  await time.advance(5000);
  assert.deepEqual([usedBytes.mock.callCount(), node.signal.aborted], [1, false]);
});
