/** A kind whose code hangs or fails for one group does not stop the other groups of the host. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { override } from '../../consensus/test/support/override.ts';
import { memoryKind } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

type Call = 'instantiate' | 'estimateBytes' | 'snapshot';

const CASES: readonly (readonly [call: Call, fault: 'never settles' | 'always fails', report: RegExp])[] = [
  ['instantiate', 'never settles', /faulty.*has been starting its replica/],
  ['instantiate', 'always fails', /faulty.*injected/],
  ['estimateBytes', 'never settles', /faulty.*has been starting its replica/],
  ['estimateBytes', 'always fails', /faulty.*injected/],
  ['snapshot', 'never settles', /faulty.*cannot build snapshots/],
  ['snapshot', 'always fails', /faulty.*injected/],
];

for (const [call, fault, report] of CASES) {
  test(`a host reports a group whose ${call} ${fault}, serves the others, and recovers`, async () => {
    const repaired = Promise.withResolvers<void>();
    let isFaulty = true;
    const list = memoryKind({ initialState: (): number[] => [], apply: (state, value: number) => state.push(value) });
    const counter: typeof list = {
      ...list,
      async instantiate(host, replica) {
        const enter = async (called: Call): Promise<void> => {
          if (called === call && isFaulty && replica.key === 'faulty') {
            await (fault === 'never settles' ? repaired.promise : Promise.reject(new Error('injected')));
          }
        };
        await enter('instantiate');
        const instance = await list.instantiate(host, replica);
        const { stateMachine } = instance;
        const snapshot = stateMachine.snapshot.bind(stateMachine);
        stateMachine.estimateBytes = () => enter('estimateBytes').then(() => 0);
        stateMachine.snapshot = (applied) => enter('snapshot').then(() => snapshot(applied));
        return instance;
      },
    };
    const config = { storageTimeoutMs: 2000, snapshotLogsSinceLast: 2 };
    const hosts = await TestHosts.start({ kinds: { counter }, hostCount: 1, config });
    const write = (key: string) => hosts.host(1).group('counter', key).propose(1);
    await hosts.run(Promise.allSettled([write('faulty'), write('faulty'), write('faulty')]));
    await hosts.until(() => hosts.logLines.some((line) => report.test(line)), `a line like ${report}`, 30_000);
    await hosts.run(write('healthy'));
    isFaulty = false;
    repaired.resolve();
    await hosts.advance(5000);
    await hosts.run(write('faulty'));
  });
}

test('a host reports a running group whose estimateBytes never settles, and limits it again afterwards', async () => {
  const repaired = Promise.withResolvers<number>();
  let estimate = Promise.resolve(0);
  const list = memoryKind({ initialState: (): number[] => [], apply: (state, value: number) => state.push(value) });
  const counter: typeof list = {
    ...list,
    async instantiate(host, replica) {
      const instance = await list.instantiate(host, replica);
      instance.stateMachine.estimateBytes = () => estimate;
      return instance;
    },
  };
  const hosts = await TestHosts.start({ kinds: { counter }, hostCount: 1, config: { storageTimeoutMs: 2000 } });
  const write = () => hosts.run(hosts.host(1).group('counter', 'faulty').propose(1));
  await write();
  estimate = repaired.promise;
  for (let count = 0; count < 20; count += 1) {
    await hosts.advance(250);
    await write();
  }
  assert.equal(hosts.logLines.filter((line) => /faulty.*estimateBytes has not finished/.test(line)).length, 1);
  repaired.resolve(Number.MAX_SAFE_INTEGER);
  await hosts.advance(1);
  await assert.rejects(write(), { code: 'NO_SPACE' });
});

test('a snapshot that never settles does not keep other groups from saving their new version', async () => {
  const repaired = Promise.withResolvers<void>();
  const release = (max: number) => {
    const list = memoryKind({
      versions: { min: 1, max },
      migrations: max === 2 ? { 2: () => undefined } : {},
      initialState: (): number[] => [],
      apply: (state, value: number) => state.push(value),
    });
    const counter: typeof list = {
      ...list,
      async instantiate(host, replica) {
        const instance = await list.instantiate(host, replica);
        const snapshot = instance.stateMachine.snapshot.bind(instance.stateMachine);
        if (max === 2 && replica.key === 'faulty') {
          instance.stateMachine.snapshot = async (applied) => {
            const view = await snapshot(applied);
            return override(view, {
              async *chunks() {
                await repaired.promise;
                yield* view.chunks();
              },
            });
          };
        }
        return instance;
      },
    };
    return { counter };
  };
  const hosts = await TestHosts.start({ kinds: release(1), hostCount: 1, config: { storageTimeoutMs: 2000 } });
  /** Keeps both groups awake for ten seconds, and returns the versions that they have saved. */
  const savedAfterWrites = async (): Promise<unknown> => {
    for (let count = 0; count < 40; count += 1) {
      await hosts.run(hosts.host(1).group('counter', 'faulty').propose(1));
      await hosts.run(hosts.host(1).group('counter', 'healthy').propose(1));
      await hosts.advance(250);
    }
    const { replicas, log } = hosts.host(1).parts;
    return [...replicas.awake.keys()].map((group) => log.summary(group)?.version);
  };
  await savedAfterWrites();
  await hosts.stop(1);
  await hosts.restart(1, { kinds: release(2) });
  assert.deepEqual(await savedAfterWrites(), [1, 2]);
  repaired.resolve();
  assert.deepEqual(await savedAfterWrites(), [2, 2]);
});
