/** An effect, or its receiver, decides about the next attempt. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, EffectError } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';

const HOUR_MS = 3_600_000;

/** Lets the first attempt end with `fail`. The backoff is 5 to 10 s. */
async function start(fail: (wallMs: number) => unknown, maxRetryAfterMs?: number) {
  const attempts: number[] = [];
  let wallMs = (): number => 0;
  const { command, effect, define } = appBuilder(() => ({ errors: [] as string[] }));
  const died = command({ run: (state, { error }: { error: string }) => state.errors.push(error) });
  const hook = effect({
    run: (_input: null) => (attempts.push(wallMs()) === 1 ? fail(wallMs()) : undefined),
    onDead: died,
    backoffMs: 10_000,
    maxRetryAfterMs,
  });
  const send = command({ run: (_state, _input: undefined, { emit }) => emit(hook, null) });
  const app = define({ commands: { send }, internalCommands: { died }, effects: { hook } });
  const cluster = await startTestCluster({ app, nodes: 1 });
  wallMs = () => cluster.wallMs;
  await cluster.run(cluster.node(1).commands.send(undefined));
  await cluster.advance(100);
  const [pending] = await cluster.run(cluster.node(1).effects.list());
  return { cluster, attempts, pauseMs: (pending?.atMs ?? 0) - (attempts[0] ?? 0) };
}

const busy = (value: string, headers = {}) =>
  new Response(null, { status: 429, headers: { 'retry-after': value, ...headers } });
const DATE = { date: 'Sun, 06 Nov 1994 08:00:00 GMT' };

for (const [name, fail, expectedMs] of [
  ['seconds', () => busy('3600'), HOUR_MS],
  ['a thrown Response', () => Promise.reject(busy('3600')), HOUR_MS],
  ['a date', (wallMs: number) => busy(new Date(wallMs + HOUR_MS).toUTCString()), HOUR_MS],
  ["a date by the receiver's clock", () => busy('Sun, 06 Nov 1994 09:00:00 GMT', DATE), HOUR_MS],
  ['a date of RFC 850', () => busy('Sunday, 06-Nov-94 09:00:00 GMT', DATE), HOUR_MS],
  ['a date of asctime', () => busy('Sun Nov  6 09:00:00 1994', DATE), HOUR_MS],
  ['more than the limit', () => busy('9'.repeat(400)), 24 * HOUR_MS],
  ['an EffectError', () => Promise.reject(new EffectError('later', { retryAfterMs: 2000.5 })), 2000],
  ['an endless EffectError', () => Promise.reject(new EffectError('later', { retryAfterMs: 1 / 0 })), 24 * HOUR_MS],
] as const) {
  test(`the pause follows ${name}`, async () => {
    const { pauseMs } = await start(fail);
    assert.ok(Math.abs(pauseMs - expectedMs) < 1100, `${pauseMs}`);
  });
}

test('the backoff follows a pause that is shorter, past or invalid', async () => {
  const invalid = () => Promise.reject(new EffectError('later', { retryAfterMs: Number.NaN }));
  for (const fail of [invalid, ...['0', '-5', 'Soon', '', '2999-01', DATE.date].map((value) => () => busy(value))]) {
    const { pauseMs } = await start(fail);
    assert.ok(pauseMs > 4900 && pauseMs < 10_100, `${pauseMs}`);
  }
});

test('the pause survives a crash, and ends at maxRetryAfterMs', async () => {
  const { cluster, attempts } = await start(() => busy('3600'), 60_000);
  cluster.crash(1);
  await cluster.restart(1);
  await cluster.advance(50_000);
  assert.equal(attempts.length, 1);
  await cluster.advance(11_000);
  assert.equal(attempts.length, 2);
});

test('a final error makes a dead letter at once', async () => {
  const { cluster } = await start(() => Promise.reject(new EffectError('gone', { isFinal: true })));
  const [letter] = await cluster.run(cluster.node(1).deadLetters.list());
  assert.deepEqual([letter?.attempts, cluster.state(1).errors], [1, ['gone']]);
});

test('a misspelt option is refused', () => {
  assert.throws(() => new EffectError('gone', { final: true } as object), TypeError);
});
