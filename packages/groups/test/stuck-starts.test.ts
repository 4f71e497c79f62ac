/** A kind whose code hangs or fails for one group does not stop the other groups of the host. */
import { test } from 'node:test';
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
