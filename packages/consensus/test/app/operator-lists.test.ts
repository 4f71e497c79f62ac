/** The pages of timers, effects and dead letters, and the warning about a timer that cannot fire. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { appBuilder, type ListOptions } from 'zlayer-consensus/app';
import { lmdbApp } from 'zlayer-consensus-lmdb';
import { startTestCluster } from 'zlayer-consensus-testing';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

const HOUR_MS = 3_600_000;

function work(initialState?: () => object, nextTime = (afterMs: number): number => afterMs + HOUR_MS) {
  const { command, effect, define } = appBuilder(initialState as () => object);
  const fail = (_input: number) => Promise.reject(new Error('down'));
  const effects = {
    hangs: effect({ run: (_input: number) => new Promise<void>(() => undefined), timeoutMs: HOUR_MS }),
    fails: effect({ run: fail, backoffMs: HOUR_MS, maxBackoffMs: HOUR_MS }),
    dies: effect({ run: fail, maxAttempts: 1 }),
    diesToo: effect({ run: fail, maxAttempts: 1 }),
  };
  const ring = command({ nextTime: (_input: null, afterMs) => nextTime(afterMs), run: () => undefined });
  const arm = command({
    run(_state, count: number, { schedule }) {
      for (let at = 0; at < count; at += 1) {
        schedule(`größe_${at}: 🕒`, ring, null, { afterMs: HOUR_MS + (at % 7) });
      }
    },
  });
  const send = command({
    run(_state, count: number, { emit }) {
      for (let at = 0; at < count; at += 1) {
        Object.values(effects).map((each) => emit(each, at));
      }
    },
  });
  const recur = command({ run: (_state, key: string, { schedule }) => schedule(key, ring, null, { recurring: true }) });
  return define({ commands: { arm, send, recur }, internalCommands: { ring }, effects });
}

for (const kind of ['memory', 'LMDB']) {
  test(`pages list each item once, also if the last item of a page is removed: ${kind}`, async (t) => {
    const folder = temporaryDirectory();
    const inLmdb = (name: string) => lmdbApp(work() as never, { directory: join(folder, name) });
    const app = kind === 'memory' ? work(() => ({})) : inLmdb;
    const cluster = await startTestCluster({ app: app as ReturnType<typeof work>, nodes: 1 });
    t.after(() => cluster.close());
    const node = await cluster.leader();
    await cluster.run(Promise.all([node.commands.arm(1200), node.commands.send(10)]));
    await cluster.advance(1000);
    const tables = [
      [node.timers, node.timers.cancel, 1200, 250],
      [node.effects, node.effects.discard, 20, 3],
      [node.effects, null, 13, 1],
      [node.deadLetters, node.deadLetters.discard, 20, 3],
    ] as const;
    for (const [table, remove, count, limit] of tables) {
      const list = (options: ListOptions) => cluster.run<{ key: string; cursor: string }[]>(table.list(options));
      const all = await list({ limit: 10_000 });
      const paged: object[] = [];
      for (let page = await list({ limit }); page.length > 0;) {
        const last = page.at(-1) ?? assert.fail();
        paged.push(...page);
        await cluster.run(remove?.(last.key) ?? Promise.resolve(true));
        page = await list({ limit, after: last.cursor });
      }
      assert.equal(all.length, count);
      assert.deepEqual(paged, all);
    }
    const [timer] = await cluster.run(node.timers.list());
    for (const after of ['', 'key', timer?.cursor]) {
      await assert.rejects(node.effects.list({ after }), /after must be the cursor of an item of the same list/);
    }
  });
}

test('every node names a timer that cannot fire, also after a restart, until it fires or is cancelled', async () => {
  let isBroken = true;
  const app = work(
    () => ({}),
    (afterMs) => (isBroken ? assert.fail('no such zone') : afterMs + HOUR_MS),
  );
  const cluster = await startTestCluster({ app });
  const warnings = async (): Promise<string[]> => {
    await cluster.advance(1000);
    const reasons = cluster.ids.flatMap((id) => cluster.node(id).health().reasons);
    return reasons.map(({ code, message }) => `${code}: ${message}`);
  };
  const expected = (key: string): string[] =>
    Array(3).fill(
      `TIMER_FAILS: the timer '${key}' of the command 'ring' cannot fire: no such zone; see \`zlayer-consensus timers list\``,
    );
  const leader = await cluster.leader();
  await cluster.run(Promise.all([leader.commands.recur('a'), leader.commands.recur('b'), leader.commands.arm(100)]));
  assert.deepEqual(await warnings(), expected('a'));
  assert.ok(leader.health().ready);

  const follower = (leader.nodeId % 3) + 1;
  await cluster.run(cluster.node(follower).raft.trigger().snapshot());
  await cluster.advance(1000);
  cluster.crash(follower);
  await cluster.restart(follower);
  assert.deepEqual(await warnings(), expected('a'));

  await cluster.run(leader.timers.cancel('a'));
  assert.deepEqual(await warnings(), expected('b'));
  isBroken = false;
  await cluster.advance(10_000);
  assert.deepEqual(await warnings(), []);
});
