/** Calls and effects on a host that is close to `maxAwakeGroups`. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { list } from './support/kinds.ts';
import { TestHosts } from './support/test-hosts.ts';
import { OPENING_CREDITS, type WalletKinds, walletKinds } from './support/wallets.ts';

/** Starts a host with 16 slots, of which `busyCount` run effects without a pause. */
async function start(busyCount: number) {
  const finished = new Set<string>();
  const { command, effect, define } = appBuilder(() => ({}));
  const work = effect({
    concurrency: 1,
    async run(key: string): Promise<void> {
      await new Promise<void>((resolve) => hosts.machine(1).running?.process.setTimer(500, resolve));
      finished.add(key);
    },
  });
  const order = command({
    run(_state, { key, count }: { key: string; count: number }, { emit }) {
      for (let number = 0; number < count; number += 1) {
        emit(work, key);
      }
    },
  });
  const kinds = { worker: define({ commands: { order }, effects: { work } }) };
  const hosts = await TestHosts.start({ kinds, hostCount: 1, maxAwakeGroups: 16 });
  const emit = (key: string, count: number) => hosts.host(1).group('worker', key).commands.order({ key, count });
  for (let number = 0; number < busyCount; number += 1) {
    await hosts.run(emit(`busy-${number}`, 200));
  }
  return { hosts, finished, emit };
}

// Five calls at once need more than the three free slots, so some wakes are refused and repeated.
for (const arrival of ['in turn', 'at once']) {
  test(`no effect starves if 13 groups run effects constantly, and five more are called ${arrival}`, async () => {
    const { hosts, finished, emit } = await start(13);
    const keys = ['a', 'b', 'c', 'd', 'e'];
    for (const some of arrival === 'at once' ? [keys] : keys.map((key) => [key])) {
      await hosts.run(Promise.all(some.map((key) => emit(key, 1))));
    }
    await hosts.until(() => keys.every((key) => finished.has(key)), 'the effects of the five groups', 20_000);
    await hosts.advance(10_000);
    finished.clear();
    await hosts.until(() => finished.size === 13, 'further effects of all busy groups', 20_000);
  });
}

test('a call that finds every slot taken by effects is told to raise maxAwakeGroups', async () => {
  const { hosts, emit } = await start(16);
  await assert.rejects(hosts.run(emit('a', 1)), {
    code: 'BUSY',
    limit: 'maxAwakeGroups',
    message: /host 1.*raise maxAwakeGroups/,
  });
});

test('calls that hold one slot and need another succeed again after a burst', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, hostCount: 1, maxAwakeGroups: 8 });
  const host = hosts.host(1);
  const transact = async (key: string): Promise<void> => {
    await host.group('list', key).propose('begin');
    const replica = host.parts.replicas.awake.get(host.parts.catalogue.find({ kind: 'list', key })?.id ?? 0);
    replica?.retain();
    await new Promise<void>((resolve) => hosts.machine(1).running?.process.setTimer(200, resolve));
    await host
      .group('list', `${key}-other`)
      .propose('nested')
      .finally(() => replica?.release());
  };
  const outcomes: Promise<string>[] = [];
  // The first 20 are the burst.
  for (let number = 0; number < 140; number += 1) {
    outcomes.push(
      transact(String(number % 60)).then(
        () => 'ok',
        ({ code }) => code,
      ),
    );
    await hosts.advance(number < 20 ? 0 : 250);
  }
  const codes = await hosts.run(Promise.all(outcomes));
  assert.ok(codes.includes('BUSY'));
  assert.deepEqual(new Set(codes.slice(80)), new Set(['ok']));
});

test('after a call has waited for a slot in vain, others fail early for a while, also if a host is down', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, maxAwakeGroups: 1 });
  const write = (key: string, timeoutMs = 5000) =>
    hosts.run(hosts.host(1).group('list', key).propose('x', { timeoutMs }));
  const refusalMs = async (timeoutMs: number): Promise<number> => {
    const beganMs = hosts.nowMs;
    await assert.rejects(write('waiting', timeoutMs), { code: 'BUSY', limit: 'maxAwakeGroups' });
    return hosts.nowMs - beganMs;
  };
  await write('waiting');
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  hosts.crash(3);
  await hosts.advance(10_000);
  await write('held');
  for (const replica of hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()])) {
    replica.retain();
  }
  await refusalMs(1000);
  assert.ok((await refusalMs(5000)) > 4000, 'a short call must not end the waiting of others');
  assert.ok((await refusalMs(5000)) < 500);
  await write('held');
  await hosts.advance(3000);
  assert.ok((await refusalMs(5000)) > 4000);
});

test('an effect whose last attempt lacks a slot is repeated, and becomes no dead letter', async () => {
  const limits: unknown[] = [];
  const onFailure = (error: unknown) => void limits.push(Object(error).limit);
  const kinds: WalletKinds = walletKinds(() => hosts, { maxAttempts: 1, effectMs: 100, onFailure });
  const hosts = await TestHosts.start({ kinds, hostCount: 1, maxAwakeGroups: 2 });
  const wallet = (key: string) => hosts.host(1).group('wallet', key);
  await hosts.run(wallet('held').commands.credit());
  const [held] = hosts.host(1).parts.replicas.awake.values();
  held?.retain();
  await hosts.run(wallet('sender').commands.open({ to: 'receiver', count: 1, afterMs: 0, everyMs: 1000 }));
  await hosts.until(() => limits.includes('maxAwakeGroups'), 'the refusal');
  held?.release();
  await hosts.advance(30_000);
  const { credits, unsettled, dead } = await hosts.run(wallet('sender').queries.get());
  assert.deepEqual([credits, unsettled, dead], [OPENING_CREDITS - 1, 0, 0]);
  assert.equal((await hosts.run(wallet('receiver').queries.get())).credits, 1);
});

test('a write that waits for a slot in vain is not relayed so late that its outcome becomes unknown', async () => {
  const hosts = await TestHosts.start({ kinds: { list }, maxAwakeGroups: 1 });
  const group = (key: string) => hosts.host(1).group('list', key);
  await hosts.run(group('held').propose('x'));
  await hosts.until(() => hosts.awakeCount === 3, 'all replicas');
  for (const replica of hosts.running.flatMap(({ parts }) => [...parts.replicas.awake.values()])) {
    replica.retain();
  }
  hosts.network.add({ applies: () => true, condition: { delayMinMs: 40, delayMaxMs: 40 } });
  for (let timeoutMs = 5000; timeoutMs < 5300; timeoutMs += 60) {
    await assert.rejects(hosts.run(group('waiting').propose('x', { timeoutMs })), { limit: 'maxAwakeGroups' });
    await hosts.advance(3000);
  }
});
