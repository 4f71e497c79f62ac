/** The dashboard's actions and advice on members and hosts, in a real browser. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { memoryKind, startHost } from 'zlayer-groups';
import { freeAddresses } from '../../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../support/real-time.ts';
import { COMMON, type ListNode, logIn, openPage, runAdvice, startVoters, titled } from './operator.ts';

async function confirm(page: Page): Promise<void> {
  await page.getByRole('dialog').locator('button.primary').click();
}

async function checkLeaderIsNotRemoved(page: Page, leader: ListNode, next: ListNode): Promise<void> {
  const remove = page.getByRole('button', { name: `Remove node ${next.nodeId}` });
  const obstacle = `Node ${next.nodeId} is now the leader. To remove it, first transfer`;
  await remove.click();
  await leader.transferLeadership(next.nodeId);
  await page.getByRole('dialog').getByText(obstacle).waitFor();
  assert.equal(await page.getByRole('dialog').locator('button.primary').isDisabled(), true);
  await page.getByRole('button', { name: 'Cancel' }).click();
  await next.transferLeadership(leader.nodeId);
  // The transfer comes after the dialog's last update.
  await page.route('**/status', (route) => route.fulfill({ json: { leader: { id: next.nodeId } } }), { times: 1 });
  await remove.click();
  await confirm(page);
  await page.getByRole('status').getByText(obstacle).waitFor();
  assert.equal(leader.voterCount(), 4);
}

test('follows a new leader and a voter that fails while the dialog is open, and explains a refused removal', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const nodes = await startVoters(t, 4);
  const [down = assert.fail(), first = assert.fail(), second = assert.fail()] = nodes.filter(
    (node) => !node.isLeader(),
  );
  const leader = nodes.find((node) => node.isLeader()) ?? assert.fail();
  await logIn(page, leader);
  await checkLeaderIsNotRemoved(page, leader, first);
  await page.getByRole('button', { name: `Remove node ${first.nodeId}` }).click();
  await page.getByText(/3 voters, of which 1 may fail.* added again later, with its data/).waitFor();
  await down.raft.shutdown();
  await page.getByText(`3 voters, but node ${down.nodeId} is down, so no further voter may fail`).waitFor();
  await confirm(page);
  await page.getByText(`Done: remove node ${first.nodeId}`).waitFor();
  await page.getByRole('button', { name: `Remove node ${second.nodeId}` }).click();
  await page.getByText('They would have no quorum, so the leader will refuse').waitFor();
  await confirm(page);
  await page.getByText(new RegExp(`no response from node ${down.nodeId};.* or remove node ${down.nodeId}$`)).waitFor();
  await page.getByRole('button', { name: 'Dismiss' }).click();
  await page.getByText('no response from').waitFor({ state: 'detached' });
});

test('does not promote a node that was removed while the dialog was open', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const nodes = await startVoters(t, 2);
  const leader = nodes.find((node) => node.isLeader()) ?? assert.fail();
  const { nodeId, address } = nodes.find((node) => node !== leader) ?? assert.fail();
  await leader.changeMembership([leader.nodeId], { retain: true });
  await page.clock.install();
  await logIn(page, leader);
  const promote = page.getByRole('button', { name: `Promote node ${nodeId}` });
  await promote.click();
  await leader.removeMember(nodeId);
  await page.getByRole('dialog').getByText(`Node ${nodeId} is no longer a member`).waitFor();
  assert.equal(await page.getByRole('dialog').locator('button.primary').isDisabled(), true);
  await page.getByRole('button', { name: 'Cancel' }).click();
  assert.deepEqual(leader.allMemberIds(), [leader.nodeId]);

  await leader.addLearner(nodeId, address);
  await promote.click();
  await confirm(page);
  const done = page.getByText(`Done: promote node ${nodeId}`);
  await done.waitFor();
  assert.equal(leader.voterCount(), 2);
  await page.clock.runFor(11_000);
  await done.waitFor({ state: 'detached' });
});

test('advises to remove a lost host together with its replicas', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const peers = await freeAddresses(4);
  const kinds = { list: memoryKind({ initialState: (): string[] => [], apply: (all, one: string) => all.push(one) }) };
  const options = { ...COMMON, peers, kinds, config: REAL_TIME_CONFIG };
  const hosts = await Promise.all(peers.map((address, index) => startHost({ ...options, id: index + 1, address })));
  t.after(() => Promise.all(hosts.map((host) => host.shutdown())));
  const [own = assert.fail(), lost = assert.fail()] = hosts.filter(({ node }) => !node.isLeader());
  await Promise.all(['a', 'b', 'c', 'd'].map((key) => own.group('list', key).propose('x')));
  await logIn(page, own.node);
  await titled(page, /^Groups: healthy/);
  assert.equal(await page.locator('h1').textContent(), 'zlayer');
  await lost.shutdown();
  await titled(page, /^Groups: (\d under-replicated|degraded)/);
  await page.locator('.summary kbd', { hasText: `groups remove --id ${lost.node.nodeId}` }).waitFor();
  assert.equal(await page.getByRole('button', { name: 'Remove' }).count(), 0);
  await runAdvice(page, 'groups remove');
  await titled(page, /^Groups: healthy/);
});
