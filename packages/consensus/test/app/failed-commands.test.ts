/** The command of a timer, `onResult` or `onDead` that throws is kept as a dead letter. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppHost, type AppLimits, appBuilder, reject, type When } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { applyAtVersion } from '../support/cluster-version.ts';
import { startReleases } from './support.ts';

type Mode = 'throws' | 'rejects' | 'works';

function shop({ rollsBack = true, ...limits }: AppLimits & { readonly rollsBack?: boolean } = {}) {
  const sent: string[] = [];
  const { command, effect, define } = appBuilder(() => ({ mode: 'throws' as Mode, seen: [] as unknown[] }));
  const settle = command({
    rollsBack,
    run(state, input: unknown, { timer }) {
      state.seen.push({ input: structuredClone(input), timer });
      if (state.mode === 'throws') {
        Object.assign(Object(Object(input)['result']), { receipt: 'changed' });
        throw new Error('no such order');
      }
      return state.mode === 'rejects' ? reject({ code: 'GONE' }) : undefined;
    },
  });
  const charge = effect({
    maxAttempts: 1,
    run(order: string) {
      sent.push(order);
      assert.ok(order !== 'declined' || sent.length > 1, 'declined');
      return { receipt: order };
    },
    onResult: settle,
    onDead: settle,
  });
  const commands = {
    pay: command({ run: (_state, order: string, { emit }) => emit(charge, order) }),
    set: command({ run: (_state, [key, when]: [string, When], { schedule }) => schedule(key, settle, 7, when) }),
    clear: command({ run: (_state, key: string, { cancel }) => cancel(key) }),
    switchTo: command({ run: (state, mode: Mode) => void Object.assign(state, { mode }) }),
  };
  const app = define({ commands, internalCommands: { settle }, effects: { charge }, ...limits });
  return { app, sent, without: define({ commands: { switchTo: commands.switchTo } }) };
}

async function start(options: Parameters<typeof shop>[0] = {}, clusterVersion = 8) {
  const { app, sent } = shop(options);
  const instantiate = (host?: AppHost) => {
    const instance = app.instantiate({ ...host, onUnhandled: undefined });
    applyAtVersion(instance.stateMachine, () => clusterVersion);
    return instance;
  };
  const cluster = await startTestCluster({ app: { instantiate } });
  const leaderId = (await cluster.leader()).nodeId;
  const node = cluster.node(leaderId === 1 ? 2 : 1);
  const run = async <T>(call: Promise<T>): Promise<T> => {
    const result = await cluster.run(call);
    await cluster.advance(1000);
    return result;
  };
  const letters = () => cluster.run(node.deadLetters.list());
  const keys = async () => (await letters()).map(({ key }) => key);
  const seen = async () => (await cluster.agreedState()).seen;
  return { cluster, leaderId, node, run, sent, letters, keys, seen };
}

describe('onResult', () => {
  test('is kept with the result, and a retry runs it once and never the effect', async () => {
    const { cluster, leaderId, node, run, sent, letters, seen } = await start();
    const key = `onResult:${(await run(node.commands.pay('a'))).value}`;
    const input = { input: 'a', result: { receipt: 'a' } };
    const [{ failedAtMs: _at, cursor: _cursor, ...letter } = assert.fail()] = await letters();
    const command = { name: 'settle', trigger: 'onResult', isUndone: true };
    assert.deepEqual(letter, { key, effect: 'command:settle', command, input, attempts: 1, error: 'no such order' });
    assert.deepEqual(node.metrics().app?.effects.at(-1), { name: 'command:settle', pending: 0, failing: 0, dead: 1 });

    assert.equal(await run(node.deadLetters.retry(key)), true);
    assert.equal((await letters())[0]?.attempts, 2);
    cluster.crash(leaderId);
    await cluster.restart(leaderId);
    await run(node.commands.switchTo('works'));
    const retries = await run(Promise.all([node.deadLetters.retry(key), node.deadLetters.retry(key)]));
    assert.deepEqual(retries.sort(), [false, true]);
    assert.deepEqual([await seen(), sent, await letters()], [[{ input, timer: null }], ['a'], []]);
    assert.equal(node.metrics().app?.effects.length, 1);
  });

  test('is not kept if it rejects, at first or in a retry', async () => {
    const { node, run, keys } = await start();
    await run(node.commands.pay('a'));
    await run(node.commands.switchTo('rejects'));
    await run(node.commands.pay('b'));
    const [key = '', ...others] = await keys();
    await run(node.deadLetters.retry(key));
    assert.deepEqual([others, await keys()], [[], []]);
  });

  test('says if its changes were kept', async () => {
    const { node, run, letters } = await start({ rollsBack: false });
    await run(node.commands.pay('a'));
    assert.equal((await letters())[0]?.command?.isUndone, false);
  });
});

describe('onDead', () => {
  test('is kept beside its effect, and both are paged and discarded separately', async () => {
    const { node, run, keys } = await start();
    const { value: key } = await run(node.commands.pay('declined'));
    const [first] = await run(node.deadLetters.list({ limit: 1 }));
    const [second] = await run(node.deadLetters.list({ after: first?.cursor }));
    assert.deepEqual([first?.key, second?.key], [key, `onDead:${key}`]);
    assert.deepEqual(second?.input, { input: 'declined', error: 'declined', key });
    await run(node.deadLetters.discard(`${key}`));
    assert.deepEqual(await keys(), [`onDead:${key}`]);
    assert.equal(await run(node.deadLetters.discard(`onDead:${key}`)), true);
    assert.deepEqual(await keys(), []);
  });

  test('cannot run after its effect was retried', async () => {
    const { node, run, keys } = await start();
    const { value: key } = await run(node.commands.pay('declined'));
    await run(node.commands.switchTo('works'));
    await run(node.deadLetters.retry(`${key}`));
    assert.deepEqual(await keys(), []);
  });
});

describe('a timer', () => {
  test('is retried with its input, key and time, even with the longest key', async () => {
    const { cluster, node, run, letters, seen } = await start();
    const [key, atMs] = ['k'.repeat(512), Math.floor(cluster.wallMs)];
    await run(node.commands.set([key, { atMs }]));
    assert.deepEqual(await run(node.deadLetters.list({ after: (await letters())[0]?.cursor })), []);
    await run(node.commands.switchTo('works'));
    await run(node.deadLetters.retry(`timer:${key}`));
    assert.deepEqual(await seen(), [{ input: 7, timer: { key, atMs } }]);
  });

  test('loses its letter when it is cancelled or set', async () => {
    const { node, run, keys } = await start();
    for (const key of 'abcd') {
      await run(node.commands.set([key, { afterMs: 0 }]));
    }
    await run(node.commands.clear('a'));
    await run(node.commands.set(['b', { afterMs: 1e6 }]));
    assert.equal(await run(node.timers.cancel('c')), true);
    assert.deepEqual(await keys(), ['timer:d']);
  });

  test('that recurs has one letter, which an identical declaration keeps', async () => {
    const { cluster, node, run, letters } = await start({ maxFailedCommands: 1 });
    await run(node.commands.set(['job', { everyMs: 10_000 }]));
    await cluster.advance(30_000);
    await run(node.commands.set(['job', { everyMs: 10_000 }]));
    assert.deepEqual(
      (await letters()).map(({ attempts }) => attempts),
      [3],
    );
  });
});

test('at maxFailedCommands, the work of that command waits, and none is lost', async () => {
  const { cluster, node, run, keys, sent, seen } = await start({ maxFailedCommands: 2, maxEffects: 2 });
  for (const key of 'abc') {
    await run(node.commands.set([key, { afterMs: 0 }]));
  }
  await run(node.commands.pay('a'));
  await run(node.commands.pay('b'));
  assert.deepEqual([await keys(), sent], [['timer:a', 'timer:b'], []]);
  assert.match(JSON.stringify(node.health().reasons), /DEAD_LETTERS_FULL.*'settle' has 2 dead letters/);

  await run(node.commands.switchTo('works'));
  await run(node.deadLetters.retry('timer:a'));
  await run(node.deadLetters.retry('timer:b'));
  await cluster.advance(11_000);
  assert.deepEqual([(await seen()).length, node.health().reasons], [5, []]);
});

test('before cluster version 8, nothing is kept', async () => {
  const { node, run, keys } = await start({}, 7);
  await run(node.commands.pay('a'));
  await run(node.commands.set(['a', { afterMs: 0 }]));
  assert.deepEqual(await keys(), []);
});

test('a release that lacks the command of a letter warns, and refuses the retry', async () => {
  const { app, without } = shop();
  const { cluster, deploy } = await startReleases(app, 1);
  await cluster.run(cluster.node(1).commands.set(['a', { afterMs: 500 }]));
  await assert.rejects(cluster.advance(1000), /no such order/);
  await cluster.run(cluster.node(1).shutdown());
  const node = await deploy(1, without);
  await assert.rejects(cluster.run(node.deadLetters.retry('timer:a')), /the leader has no command 'settle'/);
  assert.match(JSON.stringify(node.health().reasons), /HANDLER_MISSING.*the failed command 'settle'/);
});
