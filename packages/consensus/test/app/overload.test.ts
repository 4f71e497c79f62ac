/** Timers and effects that need a second place while they hold one. After one burst, the load continues at a normal rate. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, type CommandTaking } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';

const LIMIT = 10;

const { command, effect, define } = appBuilder((): string[] => []);

/** The command `start` must begin a job that ends by adding its input to the state. */
async function assertRecovers(app: ReturnType<typeof define>): Promise<void> {
  const { cluster, start } = await startAlone(app);
  // Commands in flight can exceed a limit.
  const calls = Array.from({ length: 3 * LIMIT }, (_, number) => start(`burst ${number}`));
  await cluster.run(Promise.all(calls));
  for (let second = 0; second < 60; second += 1) {
    calls.push(start(`normal ${second}`));
    await cluster.advance(1000);
  }
  const outcomes = await cluster.run(Promise.all(calls));
  assert.ok(outcomes.includes('BUSY'));
  assert.deepEqual(outcomes.slice(-20), new Array(20).fill('ok'));
  assert.equal(cluster.state(1).length, outcomes.filter((outcome) => outcome === 'ok').length);
}

async function startAlone(app: ReturnType<typeof define>) {
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { commands } = Object(await cluster.leader());
  const start = (key: string): Promise<string> =>
    commands.start(key).then(
      () => 'ok',
      (error: unknown) => Object(error).code,
    );
  return { cluster, start };
}

test('timers that each schedule one successor recover from twice maxTimers', async () => {
  const step: CommandTaking<[string, number], string[]> = command({
    run(done, [key, left]: [string, number], { schedule }) {
      if (left === 0) {
        done.push(key);
      } else {
        schedule(`${key}/${left}`, step, [key, left - 1], { afterMs: 100 });
      }
    },
  });
  const start = command({ run: (_done, key: string, { schedule }) => schedule(key, step, [key, 3], { afterMs: 100 }) });
  await assertRecovers(define({ commands: { start }, internalCommands: { step }, maxTimers: LIMIT }));
});

for (const [what, suffixes] of [
  ['two successors', ['a', 'b']],
  ['themselves and a successor', ['', 'a']],
] as const) {
  test(`timers that each schedule ${what} stop near twice maxTimers`, async () => {
    const start: CommandTaking<string, string[]> = command({
      run(keys, key: string, { schedule }) {
        for (const next of suffixes.map((suffix) => (suffix === '' ? key : suffix + keys.push(key)))) {
          schedule(next, start, next, { afterMs: 100 });
        }
      },
    });
    const started = await startAlone(define({ commands: { start }, maxTimers: LIMIT }));
    await started.cluster.run(started.start('first'));
    await started.cluster.advance(1000);
    const count = started.cluster.node(1).metrics().app?.pendingTimers ?? 0;
    assert.ok(count >= 2 * LIMIT && count < 4 * LIMIT, `${count} timers`);
  });
}

test('effects that lead to further effects and timers recover from maxEffects, maxTimers and their concurrency', async () => {
  const finish = command({ run: (done, { input }: { input: string }) => done.push(input) });
  const last = effect({ run: (_key: string) => null, onResult: finish, concurrency: 1 });
  const ring = command({ run: (_done, key: string, { emit }) => emit(last, key) });
  const wait = command({
    run: (_done, { input }: { input: string }, { schedule }) => schedule(input, ring, input, { afterMs: 1 }),
  });
  const second = effect({ run: (_key: string) => null, onResult: wait, concurrency: 1 });
  const next = command({ run: (_done, { input }: { input: string }, { emit }) => emit(second, input) });
  const first = effect({ run: (_key: string) => null, onResult: next, concurrency: 1 });
  const start = command({ run: (_done, key: string, { emit }) => emit(first, key) });
  await assertRecovers(
    define({
      commands: { start },
      internalCommands: { next, wait, ring, finish },
      effects: { first, second, last },
      maxEffects: LIMIT,
      maxTimers: LIMIT,
    }),
  );
});
