/** The dashboard's page of declared tables in a real browser. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTableCluster, tokenOf } from '../../../packages/cli/test/table-cluster.ts';
import { enterToken, openPage } from './operator.ts';

const MARKUP = '<b>bold</b> &amp; <a href="#">link</a>';

test('an admin browses pages by key and index without allowActions, and a reader does not', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const { node, logged } = await startTableCluster(t);
  const notes = [MARKUP, { seats: [4, 5] }, 'two\nlines', 42, '42'];
  const orders = Array.from({ length: 60 }, (_, id) => ({
    tenant: 't1',
    id,
    email: `user${id}@example.com`,
    note: notes[id % 5],
  }));
  await Promise.all(orders.map((order) => node.commands.add(order)));
  const click = (name: string): Promise<void> => page.getByRole('button', { name, exact: true }).click();
  const rowCount = (): Promise<number> => page.locator('.rows tbody').count();
  await page.goto(`http://${node.address}/raft/ui`);
  await enterToken(page, tokenOf('read'));
  await click('Tables');
  await page.getByText('needs a token with the role admin').waitFor();
  await click('Sign out');
  await enterToken(page, tokenOf('admin'));
  await click('Tables');
  await click('Show rows');
  await page.getByText(MARKUP).first().waitFor();
  assert.deepEqual([await rowCount(), await page.locator('.rows :is(b, a)').count()], [50, 0]);
  await click('Next');
  await page.getByText('Page 2').waitFor();
  assert.equal(await rowCount(), 10);
  await click('Previous');
  await page.getByText('user0@example.com').waitFor();
  await page.getByLabel('Sorted by').selectOption('email');
  await page.getByRole('textbox', { name: 'tenant' }).fill('t1');
  await page.getByRole('textbox', { name: 'email' }).fill('user5');
  await page.getByLabel('The last value').selectOption('startsWith');
  await click('Show rows');
  await page.getByText('user59@example.com').waitFor();
  assert.equal(await rowCount(), 11);
  assert.equal(logged.filter((line) => line.includes('requested readRows')).length, 4);
});
