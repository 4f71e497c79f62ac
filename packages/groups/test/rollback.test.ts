/** The commands of a group are atomic, and its host reports those that misbehave. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { TestHosts } from './support/test-hosts.ts';

const { command, query, define } = appBuilder(() => ({ items: [] as string[] }));

function addAndThrow({ items }: { items: string[] }, item: string): never {
  items.push(item);
  throw new Error('sold out');
}

const cart = define({
  commands: {
    fail: command({ run: addAndThrow }),
    keep: command({ run: addAndThrow, rollsBack: false }),
    late: command({ run: ({ items }) => void Promise.resolve().then(() => items.push('late')) }),
  },
  queries: { items: query({ run: ({ items }) => items }) },
});

test('the first command of a new group is rolled back, unless it opts out', async () => {
  const hosts = await TestHosts.start({ kinds: { cart }, hostCount: 3 });
  const { commands, queries } = hosts.host(2).group('cart', 'alice');
  await assert.rejects(hosts.run(commands.fail('pen')), { code: 'APPLY_FAILED', isUndone: true });
  await assert.rejects(hosts.run(commands.keep('ring')), { code: 'APPLY_FAILED', isUndone: false });
  assert.deepEqual(await hosts.run(queries.items()), ['ring']);
});

test("a write after a group's command is dropped, and shown in the health of the host", async () => {
  const hosts = await TestHosts.start({ kinds: { cart }, hostCount: 1 });
  const host = hosts.host(1);
  await hosts.run(host.group('cart', 'alice').commands.late());
  await hosts.until(() => host.node.health().reasons.some(({ code }) => code === 'LATE_WRITE'), 'the warning');
  await hosts.until(() => host.node.health().ready, 'a ready host');
  assert.deepEqual(await hosts.run(host.group('cart', 'alice').queries.items()), []);
});

test('a group that restarts from a snapshot has each change once, although commands ran during the snapshot', async () => {
  const rows = () => new Map(Array.from({ length: 100 }, (_, id) => [id, { count: 0, text: 'x'.repeat(5000) }]));
  const ledger = appBuilder(rows);
  const run = (state: ReturnType<typeof rows>, id: number): void => {
    (state.get(id) ?? assert.fail()).count += 1;
  };
  const counts = ledger.define({
    commands: { count: ledger.command({ run }), countUnguarded: ledger.command({ run, rollsBack: false }) },
    queries: { counts: ledger.query({ run: (state) => [state.get(98)?.count, state.get(99)?.count] }) },
  });
  const hosts = await TestHosts.start({ kinds: { counts }, hostCount: 1 });
  const { commands } = hosts.host(1).group('counts', 'a');
  await hosts.run(commands.count(0));
  const [replica] = hosts.host(1).parts.replicas.awake.values();
  let isBuilt = false;
  const building = replica?.node.raft.trigger().snapshot() ?? assert.fail();
  void building.then(() => (isBuilt = true));
  let rounds = 0;
  for (; !isBuilt; rounds += 1) {
    await hosts.run(Promise.all([commands.count(98), commands.countUnguarded(99)]));
  }
  hosts.crash(1, false);
  const restarted = await hosts.restart(1);
  assert.ok(rounds > 1, 'no command ran during the snapshot');
  assert.deepEqual(await hosts.run(restarted.group('counts', 'a').queries.counts()), [rounds, rounds]);
});
