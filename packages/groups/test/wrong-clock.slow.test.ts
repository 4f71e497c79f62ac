/** A group that wakes has no cluster clock. One wrong wall clock may make its writes wait, but never repeats one. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { TestHosts } from './support/test-hosts.ts';

const YEAR_MS = 365 * 86_400_000;
const RETENTION_MS = 20_000;
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];
const SPLIT = /node \d is about 365 days behind that of node \d.* correct the wrong clock, or start .* node 3/;
const ONCE = { idempotencyKey: 'order', timeoutMs: 8030 };

const { command, define } = appBuilder(() => ({ payments: 0 }));
const wallet = define({
  commands: {
    open: command({ run: (_state, _input: null) => null }),
    pay: command({ run: (state, _input: null) => ++state.payments }),
  },
  keyRetentionMs: RETENTION_MS,
});

/** Returns hosts whose groups have hibernated for longer than the retention of keys. Host 2 has the clock error. */
async function start(errorMs: number, hostCount = 3) {
  const hosts = await TestHosts.start({ kinds: { wallet }, hibernateAfterMs: 500, hostCount });
  const groups = () => KEYS.map((key, position) => hosts.host(1 + (position % 2)).group('wallet', key));
  await hosts.run(Promise.all(groups().map(({ commands }) => commands.open(null))));
  hosts.setClockOffset(2, errorMs);
  await hosts.advance(RETENTION_MS + 5000);
  assert.equal(hosts.awakeCount, 0);
  return {
    hosts,
    payAll: async () =>
      new Set(await Promise.all(groups().map(async ({ commands }) => (await commands.pay(null, ONCE)).value))),
    warnings: () =>
      hosts.running.flatMap(({ node }) => node.health().reasons).filter(({ code }) => code === 'GROUPS_CLOCK_SKEW'),
  };
}

test('groups wake beside a slow clock without a warning if all hosts are up, and keep their keys', async () => {
  const { hosts, payAll } = await start(-YEAR_MS);
  const startMs = hosts.nowMs;
  await hosts.run(payAll());
  assert.ok(hosts.nowMs - startMs < 100, `waking took ${hosts.nowMs - startMs} ms`);
  await hosts.advance(400);
  assert.deepEqual(await hosts.run(payAll()), new Set([1]));
  assert.doesNotMatch(hosts.logLines.join('\n'), /GROUPS_CLOCK_SKEW/);
});

test('groups with right clocks wake at once while a host is down', async () => {
  const { hosts, payAll } = await start(0);
  hosts.crash(3, false);
  const startMs = hosts.nowMs;
  await hosts.run(payAll());
  assert.ok(hosts.nowMs - startMs < 100, `waking took ${hosts.nowMs - startMs} ms`);
});

for (const followers of ['have had no call', 'were used for maintenance']) {
  test(`a group in use stays awake and keeps its time after a failover, if its followers ${followers}`, async () => {
    const hosts = await TestHosts.start({ kinds: { wallet } });
    const pay = (id: number) => hosts.run(hosts.host(id).group('wallet', 'a').commands.pay(null));
    await pay(1);
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
    await pay(3);
    await hosts.advance(500);
    const replicas = hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()]);
    assert.ok(replicas[2]?.handle.isLeader);
    for (const replica of followers === 'have had no call' ? [] : replicas) {
      replica.onCall(true);
    }
    hosts.setClockOffset(2, -YEAR_MS);
    for (let count = 0; count < 6; count += 1) {
      await hosts.advance(2000);
      await pay(3);
    }
    hosts.crash(3, false);
    await hosts.advance(8000);
    assert.equal((await pay(1)).value, 9);
    await hosts.until(() => hosts.awakeCount === 0, 'hibernation', 15_000);
  });
}

test('a write that waits for split clocks fails with the reason, with or without a local replica', async () => {
  const { hosts } = await start(0, 4);
  const replicas = hosts.host(1).parts.catalogue.find({ kind: 'wallet', key: 'a' })?.replicas ?? [];
  const [right = 0, slow = 0, down = 0] = replicas.map(({ host }) => host);
  hosts.setClockOffset(slow, -YEAR_MS);
  hosts.crash(down, false);
  const message = new RegExp(`node ${slow} is about 365 days behind that of node ${right}`);
  for (const host of hosts.running) {
    const paying = host.group('wallet', 'a').commands.pay(null, ONCE);
    await assert.rejects(hosts.run(paying), { code: 'QUORUM_NOT_ENOUGH', message });
  }
  const { client } = hosts.connect();
  await assert.rejects(hosts.run(client.group('wallet', 'a').commands.pay(null)), { message });
});

for (const errorMs of [-YEAR_MS, YEAR_MS]) {
  for (const remedy of ['correction', 'third host']) {
    test(`hosts report groups that wait for a clock that is off by ${errorMs} ms, until the ${remedy}`, async () => {
      const { hosts, payAll, warnings } = await start(errorMs);
      hosts.crash(3, false);
      const waiting = payAll();
      await hosts.until(() => warnings().length === 2, 'the warnings');
      for (const { message } of warnings()) {
        const [earlier, later] = errorMs < 0 ? [2, 1] : [1, 2];
        assert.ok(message.includes(`host ${earlier} is about 365 days behind that of host ${later}`), message);
        assert.match(message, /correct the wrong clock, or start or reconnect host 3$/);
        assert.ok(hosts.logLines.some((line) => line.includes(message)));
      }
      await (remedy === 'correction' ? hosts.setClockOffset(2, 0) : hosts.restart(3));
      await hosts.run(waiting);
      await hosts.until(() => warnings().length === 0, 'the end of the warnings');
      assert.deepEqual(await hosts.run(payAll()), new Set([1]));
      assert.doesNotMatch(hosts.logLines.join('\n'), /accept-clock-jump/);
    });
  }
}

test('a group that must first activate a request version also names the split clocks', async () => {
  const versioned = define({
    commands: { pay: command({ run: (state, _input: null) => ++state.payments }) },
    versions: { min: 1, max: 2 },
  });
  const hosts = await TestHosts.start({ kinds: { wallet: versioned }, hostCount: 3 });
  const pay = (id: number) => hosts.host(id).group('wallet', 'a').commands.pay(null, ONCE);
  await hosts.advance(3000);
  hosts.setClockOffset(2, -YEAR_MS);
  hosts.crash(3, false);
  const error = { code: 'QUORUM_NOT_ENOUGH', message: /node 2 is about 365 days behind/ };
  await hosts.run(Promise.all([1, 2].map((id) => assert.rejects(pay(id), error))));
  const waiting = Promise.all([pay(1), pay(2)]);
  await hosts.advance(4000);
  hosts.setClockOffset(2, 0);
  assert.deepEqual(
    (await hosts.run(waiting)).map(({ value }) => value),
    [1, 1],
  );
});

/** Restarts hosts 1 and 2 after a payment. Host 3 stays down, so that the clocks of the catalogue are split too. */
async function restartWithSplitClocks(errorMs: number) {
  const started = await start(0);
  const { hosts, payAll } = started;
  await hosts.run(payAll());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  for (const id of hosts.ids) {
    hosts.crash(id, false);
  }
  hosts.setClockOffset(2, errorMs);
  await Promise.all([hosts.restart(1), hosts.restart(2)]);
  const reasons = () => hosts.running.flatMap(({ node }) => node.health().reasons);
  const explained = () => reasons().filter(({ code, message }) => code === 'STARTING' && SPLIT.test(message));
  await hosts.until(() => explained().length === 2, 'the cause on both hosts', 15_000);
  const whenReady = () => hosts.until(() => hosts.running.every(({ node }) => node.health().ready), 'readiness');
  return { ...started, reasons, whenReady };
}

for (const remedy of ['correction', 'third host']) {
  test(`hosts that start with split clocks serve reads, and become ready after the ${remedy}`, async () => {
    const { hosts, whenReady } = await restartWithSplitClocks(-YEAR_MS);
    for (const host of hosts.running) {
      assert.equal(await hosts.run(host.group('wallet', 'a').read(({ payments }) => payments)), 1);
      assert.match(hosts.logLines.find((line) => line.includes(`host ${host.id} cannot register`)) ?? '', SPLIT);
    }
    const pay = () => hosts.run(hosts.host(1).group('wallet', 'a').commands.pay(null));
    await assert.rejects(pay(), { code: 'QUORUM_NOT_ENOUGH', message: SPLIT });
    await (remedy === 'correction' ? hosts.setClockOffset(2, 0) : hosts.restart(3));
    await whenReady();
    assert.equal((await pay()).value, 2);
  });
}

test('accept-clock-jump is offered only for the catalogue, and ends only its wait', async () => {
  const { hosts, reasons, warnings, whenReady } = await restartWithSplitClocks(YEAR_MS);
  const offer = reasons().find(({ message }) => message.includes('accept-clock-jump'));
  assert.match(offer?.message ?? '', /only the catalogue, and does not help any group$/);
  await hosts.run(hosts.host(2).node.acceptClockJump());
  await whenReady();
  const paying = hosts.host(1).group('wallet', 'a').commands.pay(null);
  await assert.rejects(hosts.run(paying), { code: 'QUORUM_NOT_ENOUGH', message: SPLIT });
  assert.notDeepEqual(warnings(), []);
  // A kind can show the health of a replica to the application, as `sqliteKind` does.
  const replicas = hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()]);
  const messages = replicas.flatMap(({ node }) => node.health().reasons.map(({ message }) => message)).join('\n');
  assert.match(messages, SPLIT);
  assert.doesNotMatch(messages, /accept-clock-jump/);
});
