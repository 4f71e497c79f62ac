/** Commands in memory are atomic, and queries are read-only. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppHost, appBuilder, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { applyAtVersion } from '../support/cluster-version.ts';
import { failureOf, startReleases } from './support.ts';

const { command, query, effect, define } = appBuilder(() => ({ cents: new Map([['a', 10]]), log: [] as string[] }));
const UNCHANGED = { cents: new Map([['a', 10]]), log: [] };

/** An application whose commands note their name in the state, and then fail. */
function failing(rollsBack: boolean | undefined) {
  const failAs = (name: string) =>
    command({
      rollsBack,
      run({ log }, _input: unknown) {
        log.push(name);
        throw new Error(`${name} fails`);
      },
    });
  const [called, timed, onResult, onDead] = [failAs('call'), failAs('timer'), failAs('onResult'), failAs('onDead')];
  const succeeds = effect({ run: async (_input: null) => null, onResult });
  const dies = effect({ run: (_input: null) => Promise.reject(new Error('down')), maxAttempts: 1, onDead });
  const start = command({
    run(_state, _input, { schedule, emit }) {
      schedule('timer', timed, null, { afterMs: 10 });
      emit(succeeds, null);
      emit(dies, null);
    },
  });
  const app = define({
    commands: { called, start },
    internalCommands: { timed, onResult, onDead },
    effects: { succeeds, dies },
  });
  // The test kit would report the failures that have no caller.
  return { instantiate: (host?: AppHost) => app.instantiate({ ...host, onUnhandled: undefined }) };
}

describe('a command that fails after a change', () => {
  const transfer = command({
    run({ cents }, to: string) {
      cents.set('a', (cents.get('a') ?? 0) - 1);
      assert.notEqual(to, '');
      return reject({ code: 'NO_ACCOUNT', left: cents });
    },
  });

  test('is rolled back from the first request of a cluster, also in a replay', async () => {
    const cluster = await startTestCluster({ app: define({ commands: { transfer } }) });
    const { commands } = cluster.node(1);
    await assert.rejects(cluster.run(commands.transfer('')), { code: 'APPLY_FAILED', isUndone: true });
    const error = { code: 'NO_ACCOUNT', left: new Map([['a', 9]]) };
    assert.deepEqual(await cluster.run(commands.transfer('b')), { ok: false, error });
    cluster.crash(2);
    await cluster.restart(2);
    assert.deepEqual(await cluster.agreedState(), UNCHANGED);
  });

  for (const rollsBack of [undefined, false]) {
    test(`is treated alike for calls, timers and effects with rollsBack: ${rollsBack}`, async () => {
      const cluster = await startTestCluster({ app: failing(rollsBack) });
      const follower = cluster.node(((await cluster.leader()).nodeId % 3) + 1);
      for (const options of [undefined, { idempotencyKey: 'a' }]) {
        const call = follower.commands.called(null, options);
        await assert.rejects(cluster.run(call), { code: 'APPLY_FAILED', isUndone: rollsBack !== false });
      }
      await cluster.run(follower.commands.start());
      await cluster.advance(2000);
      const kept = rollsBack === false ? ['call', 'call', 'onDead', 'onResult', 'timer'] : [];
      assert.deepEqual((await cluster.agreedState()).log.toSorted(), kept);
    });
  }

  for (const rollsBack of [true, false]) {
    test(`keeps its result on a node whose release has changed rollsBack from ${rollsBack}`, async () => {
      const { cluster, deploy } = await startReleases(failing(rollsBack));
      const leader = await cluster.leader();
      const fail = async () => {
        await failureOf(cluster.run(leader.commands.called(null)));
        await cluster.run(leader.commands.start());
        await cluster.advance(2000);
      };
      await fail();
      await deploy((leader.nodeId % 3) + 1, failing(!rollsBack));
      await fail();
      assert.equal((await cluster.agreedState()).log.length, rollsBack ? 0 : 8);
    });
  }

  test('keeps its change before cluster version 7', async () => {
    const instantiate = (host?: AppHost) => {
      const instance = failing(undefined).instantiate(host);
      applyAtVersion(instance.stateMachine, () => 6);
      return instance;
    };
    const cluster = await startTestCluster({ app: { instantiate }, nodes: 1 });
    await assert.rejects(cluster.run(cluster.node(1).commands.called(null)), { isUndone: false });
    assert.deepEqual(cluster.state(1).log, ['call']);
  });

  test('fails the test kit if it rejects with rollsBack: false', async () => {
    const app = define({ commands: { transfer: command({ run: transfer.run, rollsBack: false }) } });
    const cluster = await startTestCluster({ app, nodes: 1 });
    await assert.rejects(cluster.run(cluster.node(1).commands.transfer('b')), /changed the state and then rejected/);
  });
});

test('a migration changes a Map that commands and queries have reached', async () => {
  const commands = { touch: command({ run: ({ cents }) => cents.size }) };
  const cluster = await startTestCluster({ app: define({ commands }) });
  await cluster.run(cluster.node(1).commands.touch());
  const migrations = { 2: ({ cents }: { cents: Map<string, number> }) => void cents.set('b', 1) };
  const upgraded = await cluster.upgrade({ app: define({ commands, migrations, versions: { min: 1, max: 2 } }) });
  assert.equal((await upgraded.agreedState()).cents.get('b'), 1);
});

test('the state shares no constant that a migration has stored, and keeps its timers', async () => {
  const DEFAULTS = new Map([['a', 0]]);
  const add = command({ run: ({ cents }) => cents.set('a', (cents.get('a') ?? 0) + 1).get('a') });
  const later = command({
    run: (_state, _input, { schedule }) => schedule('add', add, undefined, { afterMs: 600_000 }),
  });
  const cluster = await startTestCluster({ app: define({ commands: { add, later } }) });
  await cluster.run(cluster.node(1).commands.later());
  const migrations = { 2: (state: object) => void Object.assign(state, { cents: DEFAULTS }) };
  const versions = { min: 1, max: 2 };
  const upgraded = await cluster.upgrade({ app: define({ commands: { add, later }, migrations, versions }) });
  await upgraded.run(upgraded.node(1).commands.add());
  await upgraded.advance(600_000);
  assert.deepEqual([(await upgraded.agreedState()).cents.get('a'), DEFAULTS.get('a')], [2, 0]);
});

test('a migration may change what an earlier one has taken from a constant', async () => {
  const DEFAULTS = { log: ['owner'] };
  const migrations = {
    2: (state: object) => void Object.assign(state, DEFAULTS),
    3: ({ log }: typeof DEFAULTS) => void log.push('guest'),
  };
  const cluster = await startTestCluster({ app: define({ commands: {}, migrations, versions: { min: 3, max: 3 } }) });
  assert.deepEqual([(await cluster.agreedState()).log, DEFAULTS.log], [['owner', 'guest'], ['owner']]);
});

describe('rows in a Map', () => {
  const orders = appBuilder(() => {
    const main = { items: [2, 1] };
    return { main, lines: new Map([[1, main]]), isShared: false };
  });
  const check = orders.command({
    run: (state, { main, lines }: Pick<typeof state, 'main' | 'lines'>) => (state.isShared = main === lines.get(1)),
  });
  const start = orders.command({
    run: ({ main, lines }, _input, { schedule }) => schedule('check', check, { main, lines }, { afterMs: 1 }),
  });
  const app = orders.define({ commands: { start }, internalCommands: { check } });

  test("stay shared in a timer's input, and are no views for a test", async () => {
    const cluster = await startTestCluster({ app, nodes: 1 });
    await cluster.run(cluster.node(1).commands.start());
    await cluster.advance(100);
    const { isShared, lines } = await cluster.agreedState();
    assert.deepEqual([isShared, structuredClone(lines.get(1))], [true, { items: [2, 1] }]);
  });
});

describe('a query', () => {
  const sort = ({ log }: { log: readonly string[] }) => (log as string[]).sort();
  const app = define({
    commands: { add: command({ run: ({ log }, name: string) => log.push(name) }) },
    queries: { sorted: query({ run: sort }), unguarded: query({ run: sort, guardsState: false }) },
  });

  for (const environment of ['production', 'development']) {
    test(`cannot change the state with NODE_ENV=${environment}`, async (t) => {
      const { env } = process;
      t.after(() => Object.assign(process, { env }));
      process.env = { ...env, NODE_ENV: environment };
      const cluster = await startTestCluster({ app, nodes: 1 });
      const node = cluster.node(1);
      await cluster.run(Promise.all([node.commands.add('b'), node.commands.add('a')]));
      const watched = node.queries.sorted.watch()[Symbol.asyncIterator]().next();
      const calls = await cluster.run(Promise.allSettled([node.queries.sorted(), node.read(sort), watched]));
      for (const call of calls) {
        assert.match(String(Object(call).reason), /tried to change the state at state\.log\.sort\(\)/);
      }
      assert.deepEqual((await cluster.agreedState()).log, ['b', 'a']);
    });
  }

  test('gets the state itself with guardsState: false', async () => {
    const cluster = await startTestCluster({ app, nodes: 1 });
    assert.deepEqual(await cluster.run(cluster.node(1).queries.unguarded()), []);
  });
});

describe('the health of a node', () => {
  async function start(cpuShare = 1) {
    let blockedMs = 0;
    let cpuMs = 0;
    const block = (_state: unknown, durationMs: number): void => {
      blockedMs += durationMs;
      cpuMs += durationMs * cpuShare;
    };
    const late = command({ run: ({ cents }) => void Promise.resolve().then(() => cents.clear()) });
    const app = define({
      commands: { scan: command({ run: block }), optedOut: command({ run: block, rollsBack: false }), late },
      queries: { report: query({ run: block }) },
    });
    const instantiate = ({ clock, timers }: AppHost = {}) => {
      assert.ok(clock);
      const blocked = Object.assign(Object.create(clock), {
        nowMs: () => clock.nowMs() + blockedMs,
        cpuMs: () => cpuMs,
      });
      return app.instantiate({ clock: blocked, timers });
    };
    const cluster = await startTestCluster({ app: { instantiate }, nodes: 1 });
    const reasonsAfter = async (call: Promise<unknown>) => {
      await cluster.run(call);
      await cluster.advance(1000);
      const { ready, reasons } = cluster.node(1).health();
      assert.ok(ready);
      return reasons.map(({ code, message }) => `${code} ${message}`).join();
    };
    return { cluster, node: cluster.node(1), reasonsAfter };
  }

  test('names a slow command or query and its option, for ten minutes', async () => {
    const { cluster, node, reasonsAfter } = await start();
    assert.equal(await reasonsAfter(Promise.all([node.commands.scan(249), node.commands.optedOut(900)])), '');
    assert.match(
      await reasonsAfter(node.commands.scan(300)),
      /^HANDLER_SLOW the command 'scan' .* 300 ms.*rollsBack: false/,
    );
    assert.match(await reasonsAfter(node.queries.report(300)), /^HANDLER_SLOW the query 'report' .*guardsState: false/);
    // A longer `advance` would move only the wall clocks.
    for (let minute = 0; minute < 10; minute += 1) {
      assert.notEqual(await reasonsAfter(node.commands.scan(0)), '');
      await cluster.advance(60_000);
    }
    assert.equal(await reasonsAfter(node.commands.scan(0)), '');
  });

  test('blames no handler for the time in which a starved process does not run', async () => {
    const { node, reasonsAfter } = await start(0.1);
    for (let count = 0; count < 3; count += 1) {
      assert.equal(await reasonsAfter(Promise.all([node.commands.scan(2000), node.queries.report(2000)])), '');
    }
    assert.match(await reasonsAfter(node.commands.scan(3000)), /'scan' .* 300 ms of CPU time/);
  });

  test('reports a write that came after its command', async () => {
    const { cluster, node, reasonsAfter } = await start();
    assert.match(await reasonsAfter(node.commands.late()), /^LATE_WRITE a write to the state at .* and was dropped/);
    assert.deepEqual(await cluster.agreedState(), UNCHANGED);
  });
});
