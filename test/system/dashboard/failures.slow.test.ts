/** The dashboard's figures and advice while a cluster fails, in a real browser. The steps of a test share its cluster. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { memoryKind, startHost } from 'zlayer-groups';
import { runCommand } from '../../../packages/cli/test/fake-terminal.ts';
import { SILENT } from '../../../packages/consensus/test/support/cluster.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';
import { COMMON, enterToken, logIn, openPage, tokenFlags } from './operator.ts';

const KEY = 'O`Brien/report `zlayer-consensus remove --id 2`';
const ERROR = 'no zone `zlayer-consensus status`';

function defineApp() {
  const { command, define } = appBuilder(() => ({ count: 0 }));
  const remind = command({ run: () => undefined, nextTime: () => assert.fail(ERROR) });
  const add = command({
    run: (_state, _: null, { schedule }) => schedule(KEY, remind, undefined, { recurring: true }),
  });
  const pay = command({ run: (state) => ++state.count });
  return define({ commands: { add, pay }, internalCommands: { remind } });
}

/** Records every text that the summary of the cluster has from now on. */
async function recordSummaries(page: Page): Promise<() => Promise<string[]>> {
  await page.evaluate(`{
    const summary = document.querySelector('.verdict');
    window.summaries = [];
    const options = { subtree: true, childList: true, characterData: true };
    new MutationObserver(() => summaries.push(summary.innerText)).observe(summary, options);
  }`);
  return () => page.evaluate<string[]>('summaries');
}

test('on nodes without a token', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(3);
  const all = peers.map((address, at) => ({ id: at + 1, address, peers, directory: temporaryDirectory() }));
  const start = (at: number) => startNode({ ...(all[at] ?? assert.fail()), logger: SILENT, app: defineApp() });
  const nodes = await Promise.all([0, 1, 2].map(start));
  t.after(() => Promise.all(nodes.map((node) => node.raft.shutdown())));
  const nodeAt = (at: number) => nodes[at] ?? assert.fail();
  const leader = nodes.findIndex((node) => node.isLeader());
  const [own, other] = [(leader + 1) % 3, (leader + 2) % 3];
  const commands = page.getByRole('region', { name: 'Commands' });

  await t.test('a restarted follower shows the counters that status prints, and says whose', async () => {
    await Promise.all(Array.from({ length: 95 }, () => nodeAt(own).commands.pay()));
    await nodeAt(own).shutdown();
    nodes[own] = await start(own);
    await page.goto(`http://${peers[own]}/raft/ui`);
    await commands.getByRole('heading', { name: `Commands on node ${leader + 1}` }).waitFor();
    const { usage } = JSON.parse((await runCommand(['status', '--json', '--url', peers[own] ?? ''])).output);
    const { calls } = usage.commands.find(({ name }: { name: string }) => name === 'pay');
    const shown = await commands.getByRole('row', { name: /^pay/ }).locator('[data-label="Calls"]').innerText();
    assert.deepEqual([usage.nodeId, calls.ok, shown], [leader + 1, 95, '95']);
  });

  await t.test('a rate names the time that it covers, and a low one is not rounded to 0', async () => {
    await page.reload();
    await commands.getByText(/rates cover the last \d s/).waitFor();
    await page.getByText(/^0 per second$/).waitFor();
    await nodeAt(own).commands.pay();
    await page.getByText(/^0\.\d+ per second$/).waitFor();
  });

  await t.test("a timer's key and error stay text, and the advice says what it needs", async () => {
    await nodeAt(own).commands.add(null);
    await page.getByText(`TIMER_FAILS the timer '${KEY}'`).first().waitFor();
    await page.locator('.timeline').getByText(KEY).first().waitFor();
    assert.ok((await page.locator('.members .reason').first().innerText()).includes(ERROR));
    const advised = new Set(await page.locator('kbd').allInnerTexts());
    assert.deepEqual([...advised], [`zlayer-consensus timers list --url http://${peers[own]} --token-file FILE`]);
  });

  const summaries = await recordSummaries(page);

  await t.test(
    'the time for which a member has been down is a lower bound, and its removal needs a token',
    async () => {
      await nodeAt(other).raft.shutdown();
      await page.getByRole('cell', { name: /^Unreachable for at least \d+ s$/ }).waitFor();
      await page
        .getByText(/remove --id \d .*FILE \(it needs a token, so first restart the nodes with an authToken\)/)
        .waitFor();
      nodes[other] = await start(other);
      await page.getByText('Writes survive the failure of 1 voter').waitFor();
    },
  );

  await t.test('the summary never counts on a voter that has died', async () => {
    await Promise.all([leader, other].map((at) => nodeAt(at).raft.shutdown()));
    await page.getByRole('heading', { name: 'No leader' }).waitFor();
    assert.doesNotMatch((await summaries()).join(), /is not responding\..*Writes survive/);
  });

  await t.test("the cards are marked as outdated once the page's node has died", async () => {
    await nodeAt(own).raft.shutdown();
    for (const name of ['Timers', 'Effects', 'Commands']) {
      await page.getByRole('region', { name }).getByText('outdated').waitFor();
    }
  });
});

test('on five hosts, of which two die', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(5);
  const kinds = { list: memoryKind({ initialState: (): string[] => [], apply: (all, one: string) => all.push(one) }) };
  const credentials = { watcher: { role: 'monitor', token: 'the-monitor-secret' } } as const;
  const options = { ...COMMON, peers, kinds, credentials };
  const hosts = await Promise.all(peers.map((address, at) => startHost({ ...options, id: at + 1, address })));
  t.after(() => Promise.all(hosts.map((host) => host.shutdown())));
  const own = hosts.find(({ node }) => node.isLeader()) ?? assert.fail();
  const keys = Array.from({ length: 30 }, (_, at) => `key-${at}`);
  await Promise.all(keys.map((key) => own.group('list', key).propose('x', { timeoutMs: 60_000 })));
  const lostIds = own
    .locate('list', 'key-0')
    .map((address) => peers.indexOf(address) + 1)
    .filter((id) => id !== own.node.nodeId)
    .slice(0, 2);
  const [first = assert.fail(), second = assert.fail()] = lostIds.map((id) => hosts[id - 1]);
  const summary = page.locator('.verdict').first();

  await t.test('a monitor is told that the advised command needs an admin', async () => {
    await page.goto(`http://${own.node.address}/raft/ui`);
    await enterToken(page, credentials.watcher.token);
    await first.shutdown();
    await summary
      .getByText(/groups remove .* \(it needs a credential with the role admin; yours has monitor\)/)
      .waitFor();
  });

  await t.test(
    'the page names the groups without a quorum, and advises their recovery instead of a removal',
    async () => {
      await second.shutdown();
      await logIn(page, own.node);
      await summary.getByText(/without a quorum: list\/key-\d+.*"Recovering a group"/).waitFor();
      assert.equal(await page.locator('kbd', { hasText: 'remove' }).count(), 0);
      await page
        .getByRole('region', { name: 'Unhealthy groups' })
        .getByText(/^Only 10 of \d\d are listed\.$/)
        .waitFor();
    },
  );

  await t.test('groups remove names them too, and ends', async () => {
    // A move to a host that is not yet recorded as down would fail, and be retried only after a long pause.
    await until(() => lostIds.every((id) => own.parts.catalogue.state.hosts.get(id)?.isDown));
    const connection = ['--url', own.node.address, ...tokenFlags()];
    const { code, errors } = await runCommand(['groups', 'remove', '--id', String(first.node.nodeId), ...connection]);
    assert.equal(code, 1);
    assert.match(errors, /still has \d+ replicas?, .* cannot move: group list\/"key-\d+".*"Recovering a group"/s);
    assert.match((await runCommand(['groups', 'status', ...connection])).output, /Unhealthy groups \(10 of \d\d\)/);
  });

  await t.test('the page of a host that has died says so', async () => {
    await own.shutdown();
    await until(async () => /This host is not responding.*dashboard of another host/.test(await summary.innerText()));
  });
});
