import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { backupGroups } from '../src/client/backup-groups.ts';
import { restoreGroups } from '../src/client/restore-groups.ts';
import { TestHosts } from './support/test-hosts.ts';

/** Starts hosts whose command `draw` records its position, and the values that are derived from it. */
async function start(hostCount: number, seed = 1) {
  const attemptedKeys: string[] = [];
  const { command, effect, define } = appBuilder(() => ({ values: [] as string[] }));
  const charge = effect({
    maxBackoffMs: 30_000,
    run(_input: null, { key }) {
      attemptedKeys.push(key);
      throw new Error('the service is down');
    },
  });
  const draw = command({
    run(state, _input: null, { logId, timeMs, emit, uuid, random }) {
      state.values = [emit(charge, null), uuid(), String(random())];
      return { position: `${logId.term}:${logId.index} at ${timeMs}`, values: state.values };
    },
  });
  const kinds = { account: define({ commands: { draw }, effects: { charge } }) };
  // Without delays, all groups have the same history at the same times.
  const hardware = { latencyMaxMs: 0, syncMaxMs: 0 };
  const hosts = await TestHosts.start({ kinds, hostCount, seed, hardware });
  const drawIn = async (key: string) => {
    const result = await hosts.host(1).group('account', key).commands.draw(null);
    assert.ok(result.ok);
    return result.value;
  };
  return { hosts, attemptedKeys, drawIn };
}

test('effect keys and random values differ between groups and clusters at the same position and time', async () => {
  const drawn: { position: string; values: string[] }[] = [];
  for (const seed of [1, 2]) {
    const { hosts, drawIn } = await start(1, seed);
    await hosts.advance(10_000 - hosts.nowMs);
    drawn.push(...(await hosts.run(Promise.all(['a', 'b', 'c'].map(drawIn)))));
  }
  assert.equal(new Set(drawn.map(({ position }) => position)).size, 1);
  assert.equal(new Set(drawn.flatMap(({ values }) => values)).size, 18);
});

test('the values stay the same through a replay and a move, and a pending effect keeps its key in a restore', async () => {
  const { hosts, attemptedKeys, drawIn } = await start(4);
  const { values } = await hosts.run(drawIn('a'));
  const recordOf = () => hosts.host(1).parts.catalogue.find({ kind: 'account', key: 'a' }) ?? assert.fail();
  const [founder = 0] = recordOf().founders;
  for (const id of hosts.ids) {
    hosts.crash(id);
  }
  await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, {}, hosts.ids))));
  await hosts.run(hosts.host(1).drain(founder));
  for (const { host } of recordOf().replicas) {
    const group = hosts.host(host).group('account', 'a');
    assert.deepEqual(await hosts.run(group.read((state) => [...state.values])), values);
  }

  const deps = hosts.connectForBackups();
  await hosts.run(backupGroups(deps, { directory: '/backup' }));
  await hosts.run(hosts.host(1).delete('account', 'a'));
  attemptedKeys.length = 0;
  await hosts.run(restoreGroups(deps, { directory: '/backup' }));
  await hosts.until(() => attemptedKeys.length > 0, 'the restored effect');
  assert.equal(attemptedKeys[0], values[0]);
});
