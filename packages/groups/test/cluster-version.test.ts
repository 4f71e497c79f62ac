/** When the log of a group gets cluster version 7. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { omitDueUpgrades, watchVersions } from '../../consensus/test/support/cluster-versions.ts';
import { TestHosts } from './support/test-hosts.ts';

/** `versionOf` returns the cluster version at which all replicas, in all replays, have applied a `note`. */
async function start(t: TestContext, hibernateAfterMs = 5000) {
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
  const hosts = await TestHosts.start({ kinds: { notes }, hibernateAfterMs });
  const commandsOf = (key: string) => hosts.host(1).group('notes', key).commands;
  const versionOf = (name: string): number[] => [...(seen.get(name) ?? [])];
  const write = async (key: string, name: string): Promise<number[]> => {
    await hosts.run(commandsOf(key).note(name));
    return versionOf(name);
  };
  return { hosts, commandsOf, versionOf, write, respond: response.resolve };
}

test('a group of a new cluster has version 7 from its first request, and after it has woken', async (t) => {
  const { hosts, write } = await start(t);
  assert.deepEqual(await write('a', 'first'), [7]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.deepEqual(await write('a', 'woken'), [7]);
});

test('a hibernating group whose log lacks version 7 gets it when it wakes', async (t) => {
  const upgrade = omitDueUpgrades(t);
  const { hosts, write, versionOf } = await start(t);
  assert.deepEqual(await write('a', 'first'), [1]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  upgrade();
  assert.deepEqual([await write('a', 'upgraded'), versionOf('first')], [[7], [1]]);
});

test('an awake group gets version 7 before its next request, and replays earlier ones by their rules', async (t) => {
  const upgrade = omitDueUpgrades(t);
  const { hosts, write, versionOf } = await start(t, 3_600_000);
  await write('a', 'before');
  upgrade();
  assert.deepEqual(await write('a', 'after'), [7]);
  for (const id of hosts.ids) {
    hosts.crash(id, false);
    await hosts.restart(id);
  }
  assert.deepEqual([await write('a', 'restarted'), versionOf('before'), versionOf('after')], [[7], [1], [7]]);
});

test('the command of a timer that wakes its group has version 7', async (t) => {
  const upgrade = omitDueUpgrades(t);
  const { hosts, commandsOf, versionOf } = await start(t);
  await hosts.run(commandsOf('a').noteLater('timer'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  upgrade();
  await hosts.until(() => versionOf('timer').length > 0, 'the timer');
  assert.deepEqual(versionOf('timer'), [7]);
});

test('the outcome of an effect that began before the upgrade has version 7', async (t) => {
  const upgrade = omitDueUpgrades(t);
  const { hosts, commandsOf, versionOf, respond } = await start(t);
  await hosts.run(commandsOf('a').emit());
  upgrade();
  respond();
  await hosts.until(() => versionOf('outcome').length > 0, 'the outcome');
  assert.deepEqual(versionOf('outcome'), [7]);
});
