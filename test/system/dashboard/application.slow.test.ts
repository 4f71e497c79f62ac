/** What the dashboard shows of an application in a real browser: its commands, timers and effects. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { startHost } from 'zlayer-groups';
import { freeAddresses } from '../../support/free-addresses.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';
import { COMMON, logIn, openPage, runAdvice, titled } from './operator.ts';

function defineApp() {
  const { command, query, effect, define } = appBuilder(() => ({ count: 0 }));
  const fail = (message: string): never => {
    throw new Error(message);
  };
  const mail = effect({ run: (_: null) => fail('the mail server is down') });
  const print = effect({ maxAttempts: 1, run: (_: null) => fail('out of paper') });
  let nextTimeCount = 0;
  const due = command({
    nextTime: (_: null, afterMs) => (nextTimeCount++ === 0 ? afterMs + 1 : fail('no such time zone')),
    run: () => undefined,
  });
  const begin = command({
    run(_state, _: null, { emit, schedule }) {
      emit(mail, null);
      emit(print, null);
      schedule('nightly-report', due, null, { recurring: true });
    },
  });
  const pay = command({
    run(state, amount: number) {
      state.count += amount < 0 ? fail('a negative amount') : 1;
      return amount === 0 ? reject({ code: 'EMPTY' }) : state.count;
    },
  });
  const queries = { count: query({ run: (state) => state.count }) };
  return define({ commands: { begin, pay }, internalCommands: { due }, queries, effects: { mail, print } });
}

test('names a timer that cannot fire, and advises commands that show the errors of timers and effects', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(1);
  const node = await startNode({ ...COMMON, id: 1, address: peers[0] ?? '', peers, app: defineApp() });
  t.after(() => node.shutdown());
  await node.commands.begin(null);
  await logIn(page, node);
  const timers = page.getByRole('region', { name: 'Timers' });
  await timers.getByText('The timer nightly-report cannot fire').waitFor();
  await page.getByText(/TIMER_FAILS the timer 'nightly-report'/).waitFor();
  await titled(page, /^Degraded/);
  assert.match(await runAdvice(timers, 'timers list'), /no such time zone/);
  assert.match(await runAdvice(page, 'effects list'), /the mail server is down/);
  assert.match(await runAdvice(page, 'dead-letters list'), /out of paper/);
});

test('names the groups whose timers or effects are stuck, with commands that show their errors', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(1);
  const host = await startHost({ ...COMMON, id: 1, address: peers[0] ?? '', peers, kinds: { shop: defineApp() } });
  t.after(() => host.shutdown());
  await host.group('shop', 'north').commands.begin(null);
  await logIn(page, host.node);
  await titled(page, /^Groups: 1 stuck/);
  await page.getByText("shop/north: the timer 'nightly-report' cannot fire").waitFor();
  assert.match(await runAdvice(page, 'timers list shop north'), /no such time zone/);
  assert.match(await runAdvice(page, 'dead-letters list shop north'), /out of paper/);
  await page.getByRole('region', { name: 'Commands' }).getByRole('rowheader', { name: 'begin shop' }).waitFor();
});

test('lists the commands with their outcomes, and keeps their rates when the node restarts', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(1);
  const options = { ...COMMON, id: 1, address: peers[0] ?? '', peers, directory: temporaryDirectory() };
  let node = await startNode({ ...options, app: defineApp() });
  t.after(() => node.shutdown());
  await logIn(page, node);
  const commands = page.getByRole('region', { name: 'Commands' });
  const cell = (label: string): Promise<string> =>
    commands.getByRole('row', { name: /^pay/ }).locator(`[data-label="${label}"]`).innerText();
  await until(async () => (await cell('Per second')) === '0');
  await node.commands.pay(5, { idempotencyKey: 'first' });
  await Promise.allSettled([0, 0, -1].map((amount) => node.commands.pay(amount)));
  await until(async () => (await cell('Calls')) === '4');
  assert.deepEqual([await cell('Rejected'), await cell('Failed'), await cell('Refused')], ['2', '1', '0']);
  assert.match(await cell('Longest'), /^[\d.,]+ ms$/);
  assert.match(await commands.getByRole('rowheader').first().innerText(), /^pay/);
  await commands.getByText('0 watches on node 1 · 1 idempotency key').waitFor();

  await node.shutdown();
  node = await startNode({ ...options, app: defineApp() });
  await until(async () => (await cell('Calls')) === '0');
  assert.match(await cell('Per second'), /^[\d.]+$/);
});
