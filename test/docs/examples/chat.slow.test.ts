import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { GroupClient } from 'zlayer-groups';
import { openBrowser } from '../../support/browser.ts';
import { startExample } from '../../support/example-nodes.ts';

async function send(page: Page, text: string): Promise<void> {
  await page.getByLabel('Message').fill(text);
  await page.getByRole('button', { name: 'Send' }).click();
}

test("two pages on different hosts show every message once, although the room's leader is killed", {
  timeout: 180_000,
}, async (t) => {
  const browser = await openBrowser(t);
  if (browser === null) {
    return;
  }
  const hosts = await startExample(t, 'examples/chat/server.ts', 5);
  await Promise.all(hosts.map((host) => host.nextLine()));
  const client = new GroupClient({ endpoints: hosts.map(({ address }) => address) });
  t.after(() => client.close());
  const pages = await Promise.all(hosts.map(() => browser.newPage()));
  await Promise.all(pages.map((page, index) => page.goto(`${hosts[index]?.url}/rooms/lobby`)));

  const expected: string[] = [];
  const converse = async (speakers: readonly Page[]): Promise<void> => {
    for (const page of [...speakers, ...speakers]) {
      const text = `message ${expected.length + 1}`;
      await send(page, text);
      expected.push(`Ada: ${text}`);
      await Promise.all(speakers.map((each) => each.getByText(`Ada: ${text}`, { exact: true }).waitFor()));
    }
  };
  await converse(pages.slice(0, 2));

  // The room is the only group.
  const status = await client.status();
  const leader = status.hosts.findIndex(({ load }) => load?.leaderCount === 1);
  const withReplica = status.hosts.findIndex(({ replicaCount }, index) => replicaCount === 1 && index !== leader);
  const withoutReplica = status.hosts.findIndex(({ replicaCount }) => replicaCount === 0);
  const survivors = pages.filter((_, index) => index === withReplica || index === withoutReplica);
  assert.ok(leader !== -1 && survivors.length === 2, JSON.stringify(status.hosts));
  await hosts[leader]?.kill();
  await converse(survivors);

  for (const page of survivors) {
    assert.deepEqual(await page.getByRole('listitem').allTextContents(), expected);
  }
  await pages[leader]?.getByText('disconnected').waitFor();
});
