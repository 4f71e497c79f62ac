/** An effect that ends the process of a host must not make dead letters in the other groups of that host. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { TestHosts } from './support/test-hosts.ts';

/** Starts a host whose groups `a` and `b` each have an effect that has one attempt left, and runs until it is ended. */
async function startBeforeLastAttempts() {
  const running = new Map<string, () => void>();
  const { command, query, effect, define } = appBuilder((): string[] => []);
  const done = command({ run: (outcomes, _outcome: unknown) => outcomes.push('done') });
  const dead = command({ run: (outcomes, _outcome: unknown) => outcomes.push('dead') });
  const work = effect({
    run: (_input, { group }) => new Promise<void>((end) => running.set(group?.key ?? '', end)),
    maxAttempts: 1,
    backoffMs: 10,
    onResult: done,
    onDead: dead,
  });
  const tenant = define({
    commands: { start: command({ run: (_outcomes, _input, { emit }) => emit(work, undefined) }) },
    internalCommands: { done, dead },
    queries: { outcomes: query({ run: (outcomes) => outcomes.join() }) },
    effects: { work },
  });
  const hosts = await TestHosts.start({ kinds: { tenant }, hostCount: 1 });
  const group = (key: string) => hosts.host(1).group('tenant', key);
  const crash = async (): Promise<void> => {
    hosts.crash(1, false);
    running.clear();
    await hosts.restart(1);
  };
  await hosts.run(Promise.all([group('a').commands.start(), group('b').commands.start()]));
  for (let count = 0; count < 4; count += 1) {
    await hosts.until(() => running.size === 2, 'both effects');
    await crash();
  }
  await hosts.until(() => running.size > 0, 'a last attempt');
  return { hosts, group, running, crash };
}

test('the last attempts of two groups run one after the other, so only one is blamed for a crash', async () => {
  const { hosts, group, running, crash } = await startBeforeLastAttempts();
  await hosts.advance(15_000);
  const [poison = '', ...others] = running.keys();
  assert.deepEqual(others, []);
  await crash();
  const healthy = poison === 'a' ? 'b' : 'a';
  await hosts.until(() => running.has(healthy), 'the healthy effect');
  running.get(healthy)?.();
  await hosts.advance(1000);
  const outcomes = await hosts.run(Promise.all([poison, healthy].map((key) => group(key).queries.outcomes())));
  assert.deepEqual(outcomes, ['dead', 'done']);
});

test('a new effect of another group waits for the last attempts, and then runs', async () => {
  const { hosts, group, running } = await startBeforeLastAttempts();
  await hosts.run(group('c').commands.start());
  for (let count = 0; count < 3; count += 1) {
    await hosts.advance(15_000);
    assert.equal(running.size, 1);
    for (const [key, end] of running) {
      running.delete(key);
      end();
    }
  }
  await hosts.advance(1000);
  const outcomes = await hosts.run(Promise.all(['a', 'b', 'c'].map((key) => group(key).queries.outcomes())));
  assert.deepEqual(outcomes, ['done', 'done', 'done']);
});
