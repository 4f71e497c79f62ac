/** The behaviour of an application, which must be the same on a cluster of nodes and in a group. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type AppHost, appBuilder, reject } from 'zlayer-consensus/app';
import { untyped } from '../../consensus/test/app/support.ts';
import { startTestCluster } from '../../testing/src/index.ts';
import type { Group } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

/** `outside` is the service that the effect calls. */
function defineApp(outside: { isDown: boolean; keys: string[] }, maxVersion: number) {
  const { command, query, effect, define } = appBuilder((): string[] => []);
  const add = command({ run: (log, text: string) => (text === '' ? reject({ code: 'EMPTY' }) : log.push(text)) });
  const sent = command({ run: (log, { input }: { input: string }) => log.push(`sent ${input}`) });
  const mail = effect({
    maxAttempts: 2,
    backoffMs: 30_000,
    onResult: sent,
    run(_text: string, { key }) {
      outside.keys.push(key);
      assert.ok(!outside.isDown, 'the service is down');
    },
  });
  return define({
    commands: {
      add,
      fail: command({ run: () => assert.fail('a bug') }),
      send: command({ run: (_log, text: string, { emit }) => emit(mail, text) }),
      addLater: command({ run: (_log, text: string, { schedule }) => schedule(text, add, text, { afterMs: 20_000 }) }),
      version: command({ run: (_log, _input: null, { version }) => version }),
    },
    internalCommands: { sent },
    queries: { log: query({ run: (log) => [...log] }) },
    effects: { mail },
    versions: { min: 1, max: maxVersion },
    migrations: maxVersion === 1 ? {} : { 2: (log) => void log.push('migrated') },
  });
}

type App = ReturnType<typeof defineApp>;

/** Three machines that run the application. */
interface Subject {
  api(id: number): Pick<Group<App>, 'commands' | 'queries' | 'timers' | 'effects' | 'deadLetters'>;
  /** Returns a function that calls `add` in a session, which does not depend on the machine `leaderId`. */
  session(leaderId: number): (text: string) => Promise<unknown>;
  leaderId(): Promise<number>;
  crash(id: number): void;
  stop(id: number): Promise<void>;
  restart(id: number, release: App): Promise<unknown>;
  run<T>(work: Promise<T>): Promise<T>;
  until(condition: () => boolean): Promise<void>;
  advance(ms: number): Promise<void>;
}

async function startNodes(app: App): Promise<Subject> {
  let current = app;
  const cluster = await startTestCluster({ app: { instantiate: (host?: AppHost) => current.instantiate(host) } });
  return {
    api: (id) => cluster.node(id),
    session(leaderId) {
      const session = untyped(cluster.node((leaderId % 3) + 1)).session();
      return (input) => session.propose({ command: 'add', input });
    },
    leaderId: async () => (await cluster.leader()).nodeId,
    crash: (id) => cluster.crash(id),
    stop: (id) => cluster.run(cluster.node(id).shutdown()).then(() => cluster.crash(id)),
    restart(id, release) {
      current = release;
      return cluster.restart(id);
    },
    run: (work) => cluster.run(work),
    until: (condition) => cluster.until(condition),
    advance: (ms) => cluster.advance(ms),
  };
}

async function startGroup(app: App): Promise<Subject> {
  const hosts = await TestHosts.start({ kinds: { app }, hibernateAfterMs: 5000 });
  const leader = () => hosts.running.find(({ parts }) => [...parts.replicas.awake.values()][0]?.handle.isLeader);
  return {
    api: (id) => hosts.host(id).group('app', 'a'),
    session() {
      const { commands } = hosts.connect().client.group('app', 'a');
      return (text) => commands.add(text);
    },
    leaderId: async () => leader()?.id ?? assert.fail('the group has no leader'),
    crash: (id) => hosts.crash(id),
    stop: (id) => hosts.stop(id),
    restart: (id, release) => hosts.restart(id, { kinds: { app: release } }),
    run: (work) => hosts.run(work),
    until: (condition) => hosts.until(condition, 'a condition'),
    advance: (ms) => hosts.advance(ms),
  };
}

for (const [name, startSubject] of [
  ['a cluster of nodes', startNodes],
  ['a group', startGroup],
] as const) {
  const start = async () => {
    const outside = { isDown: false, keys: [] as string[] };
    const app = defineApp(outside, 1);
    const subject = await startSubject(app);
    const restartAll = async (): Promise<void> => {
      for (const id of [1, 2, 3]) {
        subject.crash(id);
        await subject.restart(id, app);
        await subject.advance(4000);
      }
    };
    return { ...subject, outside, restartAll, log: () => subject.run(subject.api(2).queries.log()) };
  };

  describe(name, () => {
    test('returns the result, the rejection or the error of a command', async () => {
      const { api, run, log } = await start();
      assert.deepEqual(await run(api(1).commands.add('a')), { ok: true, value: 1 });
      assert.equal((await run(api(2).commands.add(''))).ok, false);
      await assert.rejects(run(api(3).commands.fail()), { code: 'APPLY_FAILED' });
      assert.deepEqual(await log(), ['a']);
    });

    test('applies a command once for each idempotency key, also after restarts', async () => {
      const { api, run, log, restartAll } = await start();
      const first = await run(api(1).commands.add('a', { idempotencyKey: 'once' }));
      await restartAll();
      assert.deepEqual(await run(api(3).commands.add('a', { idempotencyKey: 'once' })), first);
      await assert.rejects(run(api(3).commands.add('b', { idempotencyKey: 'once' })), { code: 'INVALID_REQUEST' });
      assert.deepEqual(await log(), ['a']);
    });

    test('fires a timer once after restarts, unless an operator has cancelled it', async () => {
      const { api, run, log, advance, restartAll } = await start();
      await run(Promise.all([api(1).commands.addLater('kept'), api(1).commands.addLater('cancelled')]));
      assert.equal((await run(api(2).timers.list({ limit: 1 }))).length, 1);
      assert.equal((await run(api(2).timers.get('kept')))?.command, 'add');
      assert.equal(await run(api(3).timers.cancel('cancelled')), true);
      await restartAll();
      await advance(10_000);
      assert.deepEqual(await log(), ['kept']);
    });

    test('retries an effect with its key, unless an operator has discarded it', async () => {
      const { api, run, log, until, advance, outside } = await start();
      outside.isDown = true;
      await run(Promise.all([api(1).commands.send('kept'), api(1).commands.send('discarded')]));
      await until(() => outside.keys.length === 2);
      outside.isDown = false;
      const [kept, discarded = ''] = outside.keys;
      assert.equal(await run(api(2).effects.discard(discarded)), true);
      assert.deepEqual(
        (await run(api(3).effects.list())).map(({ key }) => key),
        [kept],
      );
      await advance(31_000);
      assert.deepEqual([outside.keys, await log()], [[kept, discarded, kept], ['sent kept']]);
    });

    test('keeps dead letters until an operator retries or discards them', async () => {
      const { api, run, log, advance, outside } = await start();
      outside.isDown = true;
      await run(Promise.all([api(1).commands.send('retried'), api(1).commands.send('discarded')]));
      const [retried = '', discarded = ''] = await advance(40_000).then(() => outside.keys);
      const letters = await run(api(2).deadLetters.list());
      assert.deepEqual(
        letters.map(({ attempts, error }) => `${attempts} ${error}`),
        Array(2).fill('2 the service is down'),
      );
      outside.isDown = false;
      assert.deepEqual(
        await run(Promise.all([api(3).deadLetters.retry(retried), api(3).deadLetters.discard(discarded)])),
        [true, true],
      );
      await advance(1000);
      assert.deepEqual([await log(), await run(api(1).deadLetters.list())], [['sent retried'], []]);
    });

    test('activates a version, and runs its migration once, when all machines support it', async () => {
      const { api, run, log, crash, restart, advance, outside } = await start();
      const versions: unknown[] = [];
      await run(api(1).commands.add('a'));
      for (const id of [1, 2, 3]) {
        crash(id);
        await restart(id, defineApp(outside, 2));
        // A group hibernates meanwhile, so the next call is the first after a wake.
        await advance(15_000);
        versions.push(await run(api(id).commands.version(null)));
      }
      assert.deepEqual(
        versions,
        [1, 1, 2].map((value) => ({ ok: true, value })),
      );
      assert.deepEqual(await log(), ['a', 'migrated']);
    });

    test('applies the first command with the highest version if all machines have always had it', async () => {
      const { api, run, advance } = await startSubject(defineApp({ isDown: false, keys: [] }, 2));
      await advance(3000);
      assert.deepEqual(await run(api(1).commands.version(null)), { ok: true, value: 2 });
      assert.deepEqual(await run(api(2).queries.log()), ['migrated']);
    });

    test('migrates before a timer of the previous release fires, and then refuses a rollback', async () => {
      const { api, run, log, stop, restart, advance, outside } = await start();
      await run(api(1).commands.addLater('fired'));
      await advance(6000);
      for (const id of [1, 2, 3]) {
        await stop(id);
        await restart(id, defineApp(outside, 2));
      }
      await advance(20_000);
      assert.deepEqual(await log(), ['migrated', 'fired']);
      await stop(1);
      await assert.rejects(restart(1, defineApp(outside, 1)), /start a release that supports version 2/);
    });

    test('applies the writes of a session once, although the leader fails meanwhile', async () => {
      const { api, run, session, leaderId, crash, advance } = await start();
      await run(api(1).commands.add('first'));
      const failing = await leaderId();
      const add = session(failing);
      await run(add('registered'));
      const texts = [...'abcdef'];
      const writes: Promise<unknown>[] = [];
      for (const text of texts) {
        writes.push(add(text));
        await advance(1);
      }
      crash(failing);
      await run(Promise.all(writes));
      assert.deepEqual((await run(api((failing % 3) + 1).queries.log())).slice(2).sort(), texts);
    });
  });
}

test('the operator calls of a group need a replica, and create no group', async () => {
  const app = defineApp({ isDown: false, keys: [] }, 1);
  const hosts = await TestHosts.start({ kinds: { app }, replicationFactor: 1 });
  await assert.rejects(hosts.run(hosts.host(1).group('app', 'a').deadLetters.retry('key')), { code: 'NO_GROUP' });
  await hosts.run(hosts.host(1).group('app', 'a').commands.add('a'));
  const calls = await hosts.run(Promise.allSettled(hosts.running.map((host) => host.group('app', 'a').timers.list())));
  const outcomes = calls.map((call) => (call.status === 'rejected' ? call.reason.code : 'ok'));
  assert.deepEqual(outcomes.sort(), ['NO_REPLICA', 'NO_REPLICA', 'ok']);
});
