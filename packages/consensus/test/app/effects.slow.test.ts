import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppLimits, appBuilder, type EffectContext, type EffectOptions } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import { startTestCluster } from 'zlayer-consensus-testing';
import { Executor } from '../../src/app/executor.ts';
import { eventsOf, failureOf, untyped } from './support.ts';

const { command, effect, define } = appBuilder((): string[] => []);

interface Attempt extends EffectContext {
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: Error) => void;
}

type Settings = Pick<EffectOptions<never, never, never>, 'concurrency' | 'timeoutMs' | 'maxAttempts' | 'backoffMs'>;

/** An application whose effect runs until the test settles it. */
function outbox(settings: Settings = {}, limits: AppLimits = {}) {
  const attempts: Attempt[] = [];
  const sent = command({
    run: (log, { input, result }: { input: string; result: unknown }) => log.push(`${input}: ${result}`),
  });
  const dead = command({
    run: (log, { input, error }: { input: string; error: string }) => log.push(`${input}: ${error}`),
  });
  const mail = effect({
    run: (_to: string, context) => new Promise((resolve, reject) => attempts.push({ ...context, resolve, reject })),
    onResult: sent,
    onDead: dead,
    ...settings,
  });
  const send = command({ run: (_log, to: string, { emit }) => emit(mail, to) });
  return {
    attempts,
    app: define({ commands: { send }, internalCommands: { sent, dead }, effects: { mail }, ...limits }),
  };
}

async function start({ app, attempts }: ReturnType<typeof outbox>, nodes = 3) {
  const cluster = await startTestCluster({ app, nodes });
  const node = await cluster.leader();
  const send = async (to: string) => (await cluster.run(node.commands.send(to))).value;
  const attempt = async (number: number): Promise<Attempt> => {
    await cluster.until(() => attempts.length >= number);
    return attempts[number - 1] ?? assert.fail();
  };
  return { cluster, node, attempts, send, attempt };
}

describe('an effect', () => {
  test('runs once, within its concurrency, and its result comes back as a command', async () => {
    const { cluster, attempts, send, attempt } = await start(outbox({ concurrency: 2 }));
    const keys = [await send('a'), await send('b'), await send('c')];
    await cluster.advance(1000);
    assert.equal(attempts.length, 2);
    for (const number of [1, 2, 3]) {
      (await attempt(number)).resolve(number);
    }
    await cluster.advance(1000);
    assert.deepEqual(
      attempts.map(({ key }) => key),
      keys,
    );
    assert.deepEqual(await cluster.agreedState(), ['a: 1', 'b: 2', 'c: 3']);
  });

  for (const concurrency of [1, 4]) {
    test(`is not starved by the retries of others, with a concurrency of ${concurrency}`, async () => {
      const { cluster, attempts, send } = await start(outbox({ concurrency, timeoutMs: 1000, backoffMs: 1 }), 1);
      for (let count = 0; count < 8; count += 1) {
        await send('silent');
      }
      const key = await send('healthy');
      await cluster.until(() => attempts.some((each) => each.key === key));
      assert.ok(attempts.length <= 20, `it has waited for ${attempts.length} attempts`);
    });
  }

  test('stays within its concurrency when a retry and a first attempt are both due', async () => {
    const { cluster, attempts, send, attempt } = await start(outbox({ concurrency: 1, backoffMs: 100 }), 1);
    for (const to of ['a', 'b', 'c']) {
      await send(to);
    }
    (await attempt(1)).reject(new Error('refused'));
    await cluster.advance(500);
    (await attempt(2)).resolve('sent');
    await cluster.advance(500);
    assert.equal(attempts.length, 3);
  });

  test('shares slots that become free together equally between retries and first attempts', async () => {
    const { cluster, attempts, send, attempt } = await start(outbox({ concurrency: 4 }), 1);
    for (let count = 0; count < 8; count += 1) {
      await send('a');
    }
    for (const number of [1, 2, 3, 4]) {
      (await attempt(number)).reject(new Error('refused'));
    }
    await cluster.advance(1100);
    cluster.crash(1);
    await cluster.restart(1);
    await attempt(12);
    const numbers = attempts.slice(8).map((each) => each.attempt);
    assert.deepEqual(numbers.sort(), [1, 1, 2, 2]);
  });

  test('that is due first is the next one in the metrics', async () => {
    const { cluster, node, send, attempt } = await start(outbox({ backoffMs: 60_000 }), 1);
    await send('fails');
    await send('runs');
    (await attempt(1)).reject(new Error('refused'));
    await cluster.until(() => node.metrics().app?.effects[0]?.failing === 1);
    const running = (await cluster.run(node.effects.list())).find(({ input }) => input === 'runs');
    assert.equal(node.metrics().app?.nextEffectMs, running?.atMs);
  });

  test('is retried on time while the retry of another one is still running', async () => {
    const { cluster, attempts, send, attempt } = await start(outbox({ backoffMs: 1000 }), 1);
    await send('a');
    await send('b');
    (await attempt(1)).reject(new Error('refused'));
    await cluster.advance(100);
    (await attempt(2)).reject(new Error('refused'));
    await cluster.advance(1500);
    assert.equal(attempts.length, 4);
  });

  test('is retried although many new effects are waiting', async () => {
    const { cluster, attempts, send } = await start(outbox({ concurrency: 2, timeoutMs: 1000, backoffMs: 1 }), 1);
    for (let count = 0; count < 20; count += 1) {
      await send('silent');
    }
    await cluster.until(() => attempts.some(({ attempt }) => attempt === 2));
    assert.ok(attempts.length <= 8, `it has waited for ${attempts.length} attempts`);
  });

  test('that always throws backs off and becomes a dead letter, which can be retried and discarded', async () => {
    const { cluster, node, attempts, send, attempt } = await start(outbox({ maxAttempts: 3 }), 1);
    const events = eventsOf(node, 'effect-failed');
    const key = await send('a');
    for (const [number, pauseMs] of [
      [1, 490],
      [2, 990],
      [3, 10_000],
    ] as const) {
      (await attempt(number)).reject(new Error('refused'));
      await cluster.advance(pauseMs);
      assert.equal(attempts.length, number);
      assert.deepEqual(node.metrics().app?.effects, [
        { name: 'mail', pending: 0, failing: Number(number < 3), dead: Number(number === 3) },
      ]);
    }
    assert.deepEqual(
      events.map(({ attempt, isDead }) => [attempt, isDead]),
      [
        [1, false],
        [2, false],
        [3, true],
      ],
    );
    const letters = await cluster.run(node.deadLetters.list());
    assert.deepEqual(
      letters.map(({ failedAtMs: _, cursor: _cursor, ...rest }) => rest),
      [{ key, effect: 'mail', input: 'a', attempts: 3, error: 'refused' }],
    );
    assert.equal(await cluster.run(node.deadLetters.retry(key)), true);
    const again = await attempt(4);
    assert.deepEqual([again.key, again.attempt], [key, 1]);
    again.reject(new Error('refused'));
    for (const number of [5, 6]) {
      (await attempt(number)).reject(new Error('refused again'));
    }
    await cluster.until(() => cluster.state(1).length === 2);
    assert.deepEqual(cluster.state(1), ['a: refused', 'a: refused again']);
    assert.equal(await cluster.run(node.deadLetters.discard(key)), true);
    assert.equal(await cluster.run(node.deadLetters.retry(key)), false);
  });

  for (const [name, result] of Object.entries({
    'a Response': () => new Response('paid'),
    'an object with a URL': () => ({ receipt: new URL('http://bank.test/1') }),
    'too large': () => new Uint8Array(9 * 2 ** 20),
    'an object whose getter throws': () => ({
      get id() {
        throw new Error('the connection is closed');
      },
    }),
  })) {
    test(`whose result is ${name} has succeeded: onResult runs without the result, and the node warns`, async () => {
      const { cluster, node, attempts, send, attempt } = await start(outbox());
      const events = eventsOf(node, 'effect-result-dropped');
      const key = await send('a');
      (await attempt(1)).resolve(result());
      await cluster.advance(5000);
      assert.deepEqual([await cluster.agreedState(), attempts.length], [['a: undefined'], 1]);
      assert.deepEqual([events.map((event) => event.key), await cluster.run(node.deadLetters.list())], [[key], []]);
    });
  }

  test('whose onResult the leader refuses keeps its result in a dead letter of that command, without onDead', async (t) => {
    const { cluster, node, send, attempt } = await start(outbox(), 1);
    await send('a');
    t.mock.method(Executor.prototype, 'validate', (request: unknown) =>
      assert.notEqual(Object(request).command, 'sent'),
    );
    (await attempt(1)).resolve(1);
    await cluster.advance(5000);
    const [letter] = await cluster.run(node.deadLetters.list());
    assert.deepEqual(
      [letter?.effect, letter?.input, cluster.state(1)],
      ['command:sent', { input: 'a', result: 1 }, []],
    );
    t.mock.restoreAll();
    await cluster.run(node.deadLetters.retry(letter?.key ?? ''));
    assert.deepEqual(cluster.state(1), ['a: 1']);
  });

  test('that returns a Response with a status of 400 or more has failed', async () => {
    const { cluster, send, attempt } = await start(outbox({ maxAttempts: 2 }), 1);
    await send('a');
    const [unread, read] = [new Response('down', { status: 500 }), new Response('bad', { status: 400 })];
    await read.text();
    (await attempt(1)).resolve(unread);
    (await attempt(2)).resolve(read);
    await cluster.advance(1000);
    const error = 'a: the effect returned a Response with status 400; return nothing to accept a status';
    assert.deepEqual([await cluster.agreedState(), unread.bodyUsed], [[error], true]);
  });

  test('that returns another Response, or its own object with a status, has succeeded', async () => {
    const results = [
      new Response(null, { status: 204 }),
      new Response(null, { status: 399 }),
      { ok: false, status: 500 },
    ];
    let runs = 0;
    const hook = effect({ run: () => results[runs++] });
    const notify = command({ run: (_log, _input, { emit }) => results.map(() => emit(hook, undefined)) });
    const cluster = await startTestCluster({ app: define({ commands: { notify }, effects: { hook } }), nodes: 1 });
    await cluster.run(cluster.node(1).commands.notify());
    await cluster.advance(5000);
    assert.equal(runs, results.length);
  });

  test('that never returns is aborted at its timeout, and frees its slot', async () => {
    const { cluster, send, attempt } = await start(outbox({ concurrency: 1, timeoutMs: 1000, maxAttempts: 1 }), 1);
    await send('a');
    await send('b');
    await attempt(2);
    assert.equal((await attempt(1)).signal.reason.code, 'TIMEOUT');
    assert.match(cluster.state(1).join(), /^a: the effect 'mail' did not finish within 1000 ms/);
  });

  test('runs again after a crash only if its completion was not committed, with the same key', async () => {
    const { cluster, node, attempts, send, attempt } = await start(outbox());
    const keys = [await send('a'), await send('b')];
    (await attempt(1)).resolve('first');
    await cluster.until(() => cluster.state(node.nodeId).length === 1);
    cluster.crash(node.nodeId);
    (await attempt(3)).resolve('second');
    await cluster.advance(1000);
    assert.deepEqual(
      attempts.map(({ key }) => key),
      [...keys, keys[1]],
    );
    assert.deepEqual(await cluster.agreedState(), ['a: first', 'b: second']);
  });

  test('is aborted on a deposed leader, and counts once if both leaders succeed', async () => {
    const { cluster, node, send, attempt } = await start(outbox());
    await send('a');
    const old = await attempt(1);
    cluster.partition([node.nodeId]);
    (await attempt(2)).resolve('new');
    await cluster.until(() => old.signal.aborted);
    old.resolve('old');
    await cluster.advance(100);
    cluster.heal();
    await cluster.advance(5000);
    assert.deepEqual(await cluster.agreedState(), ['a: new']);
  });

  test('does not become a dead letter by the last failure on a former leader', async () => {
    const { cluster, node, send, attempt } = await start(outbox({ maxAttempts: 1 }));
    await send('a');
    const old = await attempt(1);
    cluster.partition([node.nodeId]);
    old.reject(new Error('no route'));
    const current = await attempt(2);
    cluster.heal();
    await cluster.advance(15_000);
    current.resolve('sent');
    await cluster.advance(1000);
    assert.deepEqual(await cluster.agreedState(), ['a: sent']);
  });

  test('that was inherited and then aborted lets its isolated node shut down', async () => {
    const { cluster, node, send, attempt } = await start(outbox());
    await send('a');
    await attempt(1);
    cluster.crash(node.nodeId);
    await cluster.restart(node.nodeId);
    const inherited = await attempt(2);
    inherited.signal.addEventListener('abort', () => inherited.reject(new Error('aborted')));
    const leader = await cluster.leader();
    cluster.partition([leader.nodeId]);
    await cluster.until(() => inherited.signal.aborted);
    // The node cannot withdraw the attempt. That failure must not become an unhandled rejection.
    await cluster.run(leader.shutdown());
    await cluster.advance(100);
    assert.equal(leader.signal.reason.code, 'STOPPED');
  });

  test('that was inherited has its attempt recorded, also by a node that has led before', async () => {
    const { cluster, node, send, attempt } = await start(outbox());
    await cluster.advance(100);
    await cluster.run(node.transferLeadership());
    await send('a');
    await attempt(1);
    await cluster.run((await cluster.leader()).transferLeadership(node.nodeId, { timeoutMs: 20_000 }));
    await attempt(2);
    assert.equal((await cluster.run(node.effects.list()))[0]?.attempts, 1);
  });

  test('that ends on a former leader after its removal does not stop that node', async () => {
    const { cluster, node, send, attempt } = await start(outbox({ timeoutMs: 60_000 }));
    const failures = eventsOf(node, 'effect-failed');
    await send('a');
    const old = await attempt(1);
    await cluster.run(node.transferLeadership(null, { timeoutMs: 20_000 }));
    const current = await attempt(2);
    const leader = await cluster.leader();
    cluster.partition([node.nodeId]);
    await cluster.run(leader.removeMember(node.nodeId));
    cluster.heal();
    old.resolve('old');
    await cluster.advance(1000);
    current.resolve('new');
    await cluster.advance(1000);
    assert.deepEqual([node.signal.aborted, failures, cluster.state(leader.nodeId)], [false, [], ['a: new']]);
  });

  for (const how of ['transferLeadership', 'drain', 'shutdown'] as const) {
    test(`finishes before ${how} hands over, and no new one starts meanwhile`, async () => {
      const { cluster, node, attempts, send, attempt } = await start(outbox());
      const follower = cluster.node((node.nodeId % 3) + 1);
      await send('a');
      const running = await attempt(1);
      const handover = node[how]();
      await cluster.advance(1000);
      await cluster.run(follower.commands.send('b'));
      await cluster.advance(3000);
      assert.deepEqual([attempts.length, running.signal.aborted, follower.leaderId()], [1, false, node.nodeId]);
      running.resolve('done');
      await cluster.run(handover);
      await cluster.advance(2000);
      assert.equal(new Set(attempts.map(({ key }) => key)).size, 2);
      assert.deepEqual([attempts.length, cluster.state(follower.nodeId)], [2, ['a: done']]);
    });
  }

  test('delays a handover for at most handoverTimeoutMs, and its abort is not a failed attempt', async () => {
    const { cluster, node, send, attempt } = await start(outbox({ maxAttempts: 1 }));
    await send('a');
    const first = await attempt(1);
    first.signal.addEventListener('abort', () => first.reject(new Error('aborted')));
    await cluster.run(node.transferLeadership(null, { timeoutMs: 20_000 }));
    const second = await attempt(2);
    await cluster.advance(1000);
    assert.deepEqual([first.signal.aborted, second.key, second.attempt], [true, first.key, 1]);
    assert.deepEqual(await cluster.agreedState(), []);
  });

  test('is retried until it is dead while the test kit advances by a day', async () => {
    const { cluster, node, attempts, send } = await start(outbox({ timeoutMs: 1000, backoffMs: 200_000 }), 1);
    await send('a');
    await cluster.advance(86_400_000);
    assert.deepEqual([attempts.length, node.metrics().app?.effects[0]?.dead], [20, 1]);
  });

  test('that ends every leader becomes a dead letter, and one that ran beside it does not', async () => {
    const { cluster, attempts, send, attempt } = await start(outbox({ maxAttempts: 1, backoffMs: 10 }));
    const [healthy, poison] = [await send('healthy'), await send('poison')];
    const numbersOf = (key: string) => attempts.filter((each) => each.key === key).map(({ attempt }) => attempt);
    const endLeader = async (): Promise<void> => {
      const { nodeId } = await cluster.leader();
      cluster.crash(nodeId);
      await cluster.restart(nodeId);
    };
    for (const count of [2, 4, 6, 8]) {
      await attempt(count);
      await endLeader();
    }
    // Both have one attempt left, so each runs alone.
    for (const count of [9, 10]) {
      const { key, resolve } = await attempt(count);
      await cluster.advance(1000);
      assert.equal(attempts.length, count);
      await (key === healthy ? resolve('sent') : endLeader());
    }
    await cluster.advance(10_000);
    assert.deepEqual(numbersOf(poison), [1, 1, 2, 3, 4]);
    const letters = await cluster.run(cluster.node(1).deadLetters.list());
    assert.deepEqual(
      letters.map(({ key, attempts, error }) => [key, attempts, error]),
      [[poison, 4, "the leader's process ended during 4 consecutive attempts"]],
    );
  });

  for (const moment of ['during', 'before'] as const) {
    const outcome = moment === 'during' ? 'becomes a dead letter' : 'stays pending';
    test(`${outcome} if each leader shuts down after an uncaught exception ${moment} the attempt`, async () => {
      const { app, attempts } = outbox({ maxAttempts: 1, timeoutMs: 600_000, backoffMs: 10 });
      const cluster = await startTestCluster({ app, config: { handoverTimeoutMs: 200 } });
      let uncaughtCount = moment === 'before' ? 1 : 0;
      const watchExceptions = (nodeId: number): void => {
        handleOf(untyped(cluster.node(nodeId))).env.timers.countUncaughtExceptions = () => uncaughtCount;
      };
      [1, 2, 3].forEach(watchExceptions);
      await cluster.run(cluster.node(1).commands.send('a'));
      for (let count = 1; count <= 5; count += 1) {
        await cluster.until(() => attempts.length === count);
        const running = attempts.at(-1);
        running?.signal.addEventListener('abort', () => running.reject(new Error('aborted')));
        uncaughtCount += moment === 'during' ? 1 : 0;
        const leader = await cluster.leader();
        await cluster.run(leader.shutdown());
        cluster.crash(leader.nodeId);
        await cluster.restart(leader.nodeId);
        watchExceptions(leader.nodeId);
      }
      await cluster.advance(1000);
      const dead = ["a: the leader's process ended during 4 consecutive attempts"];
      assert.deepEqual([attempts.length, await cluster.agreedState()], moment === 'during' ? [5, dead] : [6, []]);
    });
  }

  for (const how of ['restart', 'partition'] as const) {
    test(`that is interrupted by one ${how} after another stays pending`, async () => {
      const config = { handoverTimeoutMs: 200 };
      const { app, attempts } = outbox({ maxAttempts: 1, timeoutMs: 600_000 });
      const cluster = await startTestCluster({ app, config, nodes: how === 'restart' ? 1 : 3 });
      await cluster.run(cluster.node(1).commands.send('a'));
      for (let count = 1; count <= 7; count += 1) {
        await cluster.until(() => attempts.length === count);
        const running = attempts.at(-1);
        running?.signal.addEventListener('abort', () => running.reject(new Error('aborted')));
        const leader = await cluster.leader();
        if (how === 'restart') {
          await cluster.run(leader.shutdown());
          cluster.crash(1);
          await cluster.restart(1);
        } else {
          cluster.partition([leader.nodeId]);
          await cluster.until(() => attempts.length > count);
          cluster.heal();
          await cluster.advance(1000);
        }
      }
      await cluster.until(() => attempts.length === 8);
      attempts[7]?.resolve('sent');
      await cluster.advance(1000);
      assert.deepEqual(await cluster.agreedState(), ['a: sent']);
    });
  }

  test('can be listed and discarded while it is pending', async () => {
    const { cluster, node, attempts, send, attempt } = await start(outbox({ concurrency: 1, backoffMs: 60_000 }));
    const keys = [await send('fails'), await send('runs'), await send('waits')];
    (await attempt(1)).reject(new Error('refused'));
    const running = await attempt(2);
    const { effects, deadLetters } = cluster.node((node.nodeId % 3) + 1);
    assert.deepEqual(
      (await cluster.run(effects.list())).map(({ atMs: _, cursor: _cursor, ...rest }) => rest),
      [
        { key: keys[0], effect: 'mail', input: 'fails', attempts: 1, error: 'refused' },
        { key: keys[1], effect: 'mail', input: 'runs', attempts: 0, error: null },
        { key: keys[2], effect: 'mail', input: 'waits', attempts: 0, error: null },
      ],
    );
    for (const key of keys.toReversed()) {
      const discards = [deadLetters.discard(key), effects.discard(key), effects.discard(key)];
      assert.deepEqual(await cluster.run(Promise.all(discards)), [false, true, false]);
    }
    running.resolve('sent');
    await cluster.advance(120_000);
    assert.deepEqual([attempts.length, await cluster.agreedState()], [2, []]);
  });

  test('without a handler on the leader stays pending, and is reported', async () => {
    const { app, attempts } = outbox();
    const releases = [app, define({ commands: {} }), app];
    const cluster = await startTestCluster({
      app: { instantiate: (host) => (releases.shift() ?? app).instantiate(host) },
      nodes: 1,
    });
    await cluster.run(untyped(cluster.node(1)).propose({ command: 'send', input: 'a' }));
    await cluster.run(cluster.node(1).raft.trigger().snapshot());
    cluster.crash(1);
    const events = eventsOf(await cluster.restart(1), 'effect-unhandled');
    await cluster.advance(5000);
    assert.deepEqual(events, [{ type: 'effect-unhandled', effect: 'mail' }]);
    assert.deepEqual(cluster.node(1).metrics().app?.effects, [{ name: 'mail', pending: 1, failing: 0, dead: 0 }]);
    cluster.crash(1);
    await cluster.restart(1);
    await cluster.until(() => attempts.length === 2);
  });

  test('beyond maxEffects is refused with BUSY', async () => {
    const { cluster, send, attempt } = await start(outbox({}, { maxEffects: 1 }), 1);
    await send('a');
    assert.equal((await failureOf(send('b'))).code, 'BUSY');
    (await attempt(1)).resolve('done');
    await cluster.until(() => cluster.state(1).length === 1);
    await send('b');
  });
});

describe('whileLeader', () => {
  const startPlain = (nodes: number) => startTestCluster({ initialState: () => [], apply: () => undefined, nodes });

  test('follows the leadership, and a handover waits for the task', async () => {
    const cluster = await startPlain(3);
    const runs: { id: number; signal: AbortSignal; end: (value: null) => void }[] = [];
    const stops = cluster.ids.map((id) =>
      cluster.node(id).whileLeader((signal) => new Promise((end) => runs.push({ id, signal, end }))),
    );
    const first = await cluster.leader();
    const next = (first.nodeId % 3) + 1;
    await cluster.until(() => runs.length === 1);
    const transfer = first.transferLeadership(next);
    await cluster.advance(1000);
    assert.deepEqual([runs.length, runs[0]?.signal.aborted, first.isLeader()], [1, true, true]);
    runs[0]?.end(null);
    await cluster.run(transfer);
    await cluster.until(() => runs.length === 2);
    cluster.partition([next]);
    await cluster.until(() => runs.length === 3 && runs[1]?.signal.aborted === true);
    for (const stop of stops) {
      stop();
    }
    assert.deepEqual([runs[0]?.id, runs[1]?.id, runs[2]?.signal.aborted], [first.nodeId, next, true]);
  });

  test('restarts a task that throws after a pause, but not one that returns', async () => {
    const cluster = await startPlain(1);
    let runs = 0;
    cluster.node(1).whileLeader(() => assert.ok(++runs > 1));
    await cluster.advance(1000);
    assert.equal(runs, 1);
    await cluster.advance(20_000);
    assert.equal(runs, 2);
  });
});
