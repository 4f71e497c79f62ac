/** Dead letters and blocked work are visible while their group hibernates, and keep no group awake. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { prometheusText } from '../../consensus/src/operations/prometheus-text.ts';
import { TestHosts } from './support/test-hosts.ts';

type Flaw = 'no timer handler' | 'no effect handler' | 'migration';

/** `pay` fails until `ran` has `allowed`, so that it is still pending when a release changes. */
function release(ran: Set<string>, flaw?: Flaw, max = 1) {
  const { command, effect, define } = appBuilder(() => ({ text: 'x'.repeat(1000) }));
  const remind = command({ run: () => void ran.add('timer') });
  const fail = effect({ run: (_input: null) => Promise.reject(new Error('down')), maxAttempts: 1 });
  const pay = effect({ run: async (_input: null) => void (ran.has('allowed') ? ran.add('effect') : assert.fail()) });
  const arm = command({
    run: (_state, _input: null, { schedule, emit, timeMs }) => {
      schedule('reminder', remind, undefined, { atMs: timeMs + 20_000 });
      emit(pay, null);
    },
  });
  const app = define({
    commands: { arm, kill: command({ run: (_state, _input: null, { emit }) => void emit(fail, null) }) },
    internalCommands: flaw === 'no timer handler' ? {} : { remind },
    effects: flaw === 'no effect handler' ? { fail } : { fail, pay },
    ...(max === 2 && { versions: { min: 1, max }, migrations: { 2: () => void assert.notEqual(flaw, 'migration') } }),
  });
  return { kinds: { wallet: app } };
}

async function start() {
  const ran = new Set<string>();
  const hosts = await TestHosts.start({ ...release(ran), hibernateAfterMs: 500 });
  return {
    ran,
    hosts,
    group: () => hosts.host(1).group('wallet', 'a'),
    status: () => hosts.run(hosts.host(1).status()),
    metrics: () => prometheusText(hosts.host(2).parts.node.raft),
    asleep: () => hosts.until(() => hosts.awakeCount === 0, 'hibernation'),
    async deploy(flaw?: Flaw, max?: number) {
      for (const id of hosts.ids) {
        hosts.crash(id, false);
      }
      await hosts.run(Promise.all(hosts.ids.map((id) => hosts.launch(id, release(ran, flaw, max), hosts.ids))));
      await hosts.until(() => hosts.running.every(({ node }) => node.health().ready), 'readiness');
    },
  };
}

test('a dead letter is counted after a restart without a wake, and affects neither the health nor a drain', async () => {
  const { hosts, group, status, metrics, asleep, deploy } = await start();
  await hosts.run(group().commands.kill(null));
  await asleep();
  await deploy();
  await hosts.advance(3000);
  const { health, stuckCount, groups } = await status();
  assert.deepEqual([health, stuckCount, groups?.stuck[0]?.deadLetterCount], ['healthy', 1, 1]);
  assert.match(metrics(), /^zlayer_consensus_effects_dead\S*effect="fail"\S* 1$/m);
  assert.doesNotMatch(metrics(), /^zlayer_consensus_replica_wakes\S* [1-9]/m);
  await hosts.run(hosts.host(3).node.drain());
  const [letter] = await hosts.run(group().deadLetters.list());
  await hosts.run(group().deadLetters.discard(letter?.key ?? ''));
  await asleep();
  assert.deepEqual((await status()).groups?.stuck, []);
  assert.doesNotMatch(metrics(), /^zlayer_consensus_effects_dead/m);
});

for (const [flaw, reason, max] of [
  ['no timer handler', 'handler-missing', 1],
  ['no effect handler', 'handler-missing', 1],
  ['migration', 'migration-failed', 2],
] as const) {
  test(`a group with blocked work hibernates, shows the reason, and continues after a correction: ${flaw}`, async () => {
    const { ran, hosts, group, status, metrics, asleep, deploy } = await start();
    await hosts.run(group().commands.arm(null));
    await asleep();
    await deploy(flaw, max);
    ran.add('allowed');
    await hosts.advance(35_000);
    await asleep();
    const wakes = (): number => Number(metrics().match(/^zlayer_consensus_replica_wakes\S* (.*)/m)?.[1]);
    const before = wakes();
    await hosts.advance(3000);
    assert.ok(wakes() <= before + 1, 'at most one retry falls into this time');
    const { groups } = await status();
    assert.deepEqual(
      groups?.stuck.map(({ blockedBy }) => blockedBy),
      [reason],
    );
    assert.deepEqual(
      groups?.unhealthy.map((each) => each.reason),
      flaw === 'migration' ? ['failed'] : [],
    );
    assert.equal(/code="HANDLER_MISSING"\S* 1$/m.test(metrics()), reason === 'handler-missing');
    assert.ok(hosts.host(2).node.health().ready);
    await deploy(undefined, max);
    await hosts.until(() => ran.has('timer') && ran.has('effect'), 'the work');
    await asleep();
    assert.deepEqual((await status()).groups?.stuck, []);
  });
}

test('a timer that cannot fire is named', async () => {
  const { command, define } = appBuilder(() => ({}));
  const ring = command({ nextTime: () => assert.fail('no such zone'), run: () => undefined });
  const arm = command({
    run: (_state, _input, { schedule }) => schedule('daily', ring, undefined, { recurring: true }),
  });
  const kinds = { alarm: define({ commands: { arm }, internalCommands: { ring } }) };
  const hosts = await TestHosts.start({ kinds, hibernateAfterMs: 500 });
  const group = hosts.host(1).group('alarm', 'a');
  const findings = async () => {
    const { groups } = await hosts.run(hosts.host(1).status());
    const { reasons } = hosts.host(1).node.health();
    return [groups?.stuck.map(({ failingTimer }) => failingTimer), reasons.map(({ code }) => code)];
  };
  await hosts.run(group.commands.arm());
  await hosts.advance(3000);
  for (let second = 0; second < 12; second += 1) {
    assert.deepEqual(await findings(), [['daily'], ['TIMER_FAILS']]);
    await hosts.advance(1000);
  }
  await hosts.run(group.timers.cancel('daily'));
  await hosts.advance(3000);
  assert.deepEqual(await findings(), [[], []]);
});
