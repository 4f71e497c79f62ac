/** When the log of a group gets a cluster version. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import { PROTOCOL_MAX, PROTOCOL_MIN } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { omitDueUpgrades, watchVersions } from '../../consensus/test/support/cluster-versions.ts';
import { besideOldHosts } from './support/old-hosts.ts';
import { TestHosts } from './support/test-hosts.ts';

/** `versionOf` returns the cluster version at which all replicas, in all replays, have applied a `note`. */
async function start(t: TestContext, old: Set<number>, hibernateAfterMs = 5000) {
  let current = 0;
  const seen = new Map<string, Set<number>>();
  const { apply } = MemStateMachine.prototype;
  t.mock.method(MemStateMachine.prototype, 'apply', function (this: unknown, commands: Parameters<typeof apply>[0]) {
    const watched = watchVersions(commands, (_request, version) => {
      current = version;
    });
    return apply.call(this, watched);
  });
  const { command, effect, define } = appBuilder(() => ({}));
  const record = (name: string): void => void seen.set(name, (seen.get(name) ?? new Set<number>()).add(current));
  const note = command({ run: (_state, name: string) => record(name) });
  const noteLater = command({
    run: (_state, name: string, { schedule }) => void schedule(name, note, name, { afterMs: 60_000 }),
  });
  const response = Promise.withResolvers<void>();
  const onResult = command({ run: (_state, _outcome: unknown) => record('outcome') });
  const call = effect({ timeoutMs: 600_000, run: () => response.promise, onResult });
  const emit = command({ run: (_state, _input: undefined, context) => void context.emit(call, undefined) });
  const notes = define({ commands: { note, noteLater, emit }, internalCommands: { onResult }, effects: { call } });
  const hosts = await TestHosts.start({ kinds: { notes }, hibernateAfterMs, makeTransport: besideOldHosts(old) });
  const commandsOf = (key: string) => hosts.host(1).group('notes', key).commands;
  const versionOf = (name: string): number[] => [...(seen.get(name) ?? [])];
  const write = async (key: string, name: string): Promise<number[]> => {
    await hosts.run(commandsOf(key).note(name));
    return versionOf(name);
  };
  const upgrade = async (): Promise<void> => {
    old.clear();
    const hasRisen = (): boolean =>
      hosts.running.every(({ parts }) => handleOf(parts.node).clusterVersion.active === PROTOCOL_MAX);
    await hosts.until(hasRisen, 'the newest cluster version');
  };
  return { hosts, commandsOf, versionOf, write, upgrade, respond: response.resolve };
}

test('a group of a new cluster has the newest version from its first request, and after it has woken', async (t) => {
  const { hosts, write } = await start(t, new Set());
  assert.deepEqual(await write('a', 'first'), [PROTOCOL_MAX]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.deepEqual(await write('a', 'woken'), [PROTOCOL_MAX]);
});

test('a group that is created beside hosts of the previous release keeps their version until they are gone', async (t) => {
  const { hosts, write, upgrade, versionOf } = await start(t, new Set([2, 3]));
  assert.deepEqual(await write('a', 'first'), [PROTOCOL_MIN]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.equal(hosts.host(1).parts.node.raft.runtime.stateMachine.clusterVersion, PROTOCOL_MIN);
  assert.deepEqual([await write('a', 'woken'), await write('b', 'later')], [[PROTOCOL_MIN], [PROTOCOL_MIN]]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await upgrade();
  assert.equal(hosts.awakeCount, 0);
  assert.deepEqual([await write('a', 'upgraded'), await write('c', 'new')], [[PROTOCOL_MAX], [PROTOCOL_MAX]]);
  assert.deepEqual(versionOf('first'), [PROTOCOL_MIN]);
});

test('a hibernating group whose log has no upgrade gets the version of its host when it wakes', async (t) => {
  const upgrade = omitDueUpgrades(t);
  const { hosts, write, versionOf } = await start(t, new Set([2, 3]));
  assert.deepEqual(await write('a', 'first'), [1]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  upgrade();
  assert.deepEqual([await write('a', 'upgraded'), versionOf('first')], [[PROTOCOL_MIN], [1]]);
});

test('an awake group gets the newest version before its next request, and replays earlier ones by their rules', async (t) => {
  const { hosts, write, upgrade, versionOf } = await start(t, new Set([2, 3]), 3_600_000);
  await write('a', 'before');
  await upgrade();
  assert.deepEqual(await write('a', 'after'), [PROTOCOL_MAX]);
  for (const id of hosts.ids) {
    hosts.crash(id, false);
    await hosts.restart(id);
  }
  assert.deepEqual(
    [await write('a', 'restarted'), versionOf('before'), versionOf('after')],
    [[PROTOCOL_MAX], [PROTOCOL_MIN], [PROTOCOL_MAX]],
  );
});

test('the command of a timer that wakes its group has the newest version', async (t) => {
  const { hosts, commandsOf, upgrade, versionOf } = await start(t, new Set([2, 3]));
  await hosts.run(commandsOf('a').noteLater('timer'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await upgrade();
  await hosts.until(() => versionOf('timer').length > 0, 'the timer');
  assert.deepEqual(versionOf('timer'), [PROTOCOL_MAX]);
});

test('the outcome of an effect that began before the upgrade has the newest version', async (t) => {
  const { hosts, commandsOf, upgrade, versionOf, respond } = await start(t, new Set([2, 3]));
  await hosts.run(commandsOf('a').emit());
  await upgrade();
  respond();
  await hosts.until(() => versionOf('outcome').length > 0, 'the outcome');
  assert.deepEqual(versionOf('outcome'), [PROTOCOL_MAX]);
});
