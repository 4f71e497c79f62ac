/** When the log of a group gets cluster version 7. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { watchVersions } from '../../consensus/test/support/previous-release.ts';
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
      hosts.running.every(({ parts }) => handleOf(parts.node).clusterVersion.active === 7);
    await hosts.until(hasRisen, 'cluster version 7');
  };
  return { hosts, commandsOf, versionOf, write, upgrade, respond: response.resolve };
}

test('a group of a new cluster has version 7 from its first request, and after it has woken', async (t) => {
  const { hosts, write } = await start(t, new Set());
  assert.deepEqual(await write('a', 'first'), [7]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.deepEqual(await write('a', 'woken'), [7]);
});

test('a group that is created beside hosts of the previous release gets no upgrade until they are gone', async (t) => {
  const { hosts, write, upgrade, versionOf } = await start(t, new Set([2, 3]));
  assert.deepEqual(await write('a', 'first'), [1]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.equal(hosts.host(1).parts.node.raft.runtime.stateMachine.clusterVersion, 6);
  assert.deepEqual([await write('a', 'woken'), await write('b', 'later')], [[1], [1]]);
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await upgrade();
  assert.equal(hosts.awakeCount, 0);
  assert.deepEqual([await write('a', 'upgraded'), await write('c', 'new')], [[7], [7]]);
  assert.deepEqual(versionOf('first'), [1]);
});

test('an awake group gets version 7 before its next request, and replays earlier ones by their rules', async (t) => {
  const { hosts, write, upgrade, versionOf } = await start(t, new Set([2, 3]), 3_600_000);
  await write('a', 'before');
  await upgrade();
  assert.deepEqual(await write('a', 'after'), [7]);
  for (const id of hosts.ids) {
    hosts.crash(id, false);
    await hosts.restart(id);
  }
  assert.deepEqual([await write('a', 'restarted'), versionOf('before'), versionOf('after')], [[7], [1], [7]]);
});

test('the command of a timer that wakes its group has version 7', async (t) => {
  const { hosts, commandsOf, upgrade, versionOf } = await start(t, new Set([2, 3]));
  await hosts.run(commandsOf('a').noteLater('timer'));
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await upgrade();
  await hosts.until(() => versionOf('timer').length > 0, 'the timer');
  assert.deepEqual(versionOf('timer'), [7]);
});

test('the outcome of an effect that began before the upgrade has version 7', async (t) => {
  const { hosts, commandsOf, upgrade, versionOf, respond } = await start(t, new Set([2, 3]));
  await hosts.run(commandsOf('a').emit());
  await upgrade();
  respond();
  await hosts.until(() => versionOf('outcome').length > 0, 'the outcome');
  assert.deepEqual(versionOf('outcome'), [7]);
});
