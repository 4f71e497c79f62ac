/** Tests the dashboard in a real browser: token entry, a failover, and an operator's actions. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { describe, type TestContext, test } from 'node:test';
import { type Browser, chromium, type Page } from 'playwright-core';
import { type ConsensusNode, startNode } from 'zlayer-consensus';
import { operationsService } from 'zlayer-consensus/operations';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';
import { clusterStatus } from '../../consensus/src/telemetry/cluster-status.ts';
import { closeServer, listen } from '../../consensus/test/network/http/http-fixture.ts';
import { buildPage, TARGET } from '../build-page.ts';

type Node = ConsensusNode<string, number, string[]>;

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

/** Markup that the page must display as text and never execute. */
const MARKUP = '<img src=x onerror="document.title=1">';

async function startNodes(t: TestContext): Promise<readonly Node[]> {
  const peers = await freeAddresses(3);
  const nodes = await Promise.all(
    peers.map((address, index) =>
      startNode({
        id: index + 1,
        address,
        peers,
        authToken: 'the-cluster-secret',
        allowActions: true,
        logger: SILENT,
        config: { clusterName: MARKUP },
        initialState: (): string[] => [],
        apply: (lines, line: string) => lines.push(line),
      }),
    ),
  );
  t.after(() => Promise.all(nodes.map((node) => node.shutdown())));
  return nodes;
}

/** Returns `null`, and skips the test, if no browser is installed. */
async function openBrowser(t: TestContext): Promise<Browser | null> {
  const executablePath = spawnSync('which', ['chromium'], { encoding: 'utf8' }).stdout.trim();
  if (executablePath === '') {
    t.skip('LEFT OUT: chromium is not installed (Debian: apt-get install chromium)');
    return null;
  }
  const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking'];
  const browser = await chromium.launch({
    executablePath,
    args: [...args, '--disable-component-update', '--disable-sync'],
  });
  t.after(() => browser.close());
  return browser;
}

async function logIn(page: Page, node: Node): Promise<void> {
  await page.goto(`http://${node.address}/raft/ui`);
  await page.getByLabel('Token').fill('the-cluster-secret');
  await page.getByRole('button', { name: 'Show' }).click();
}

/** Streams two minutes of updates from a leader of 9 voters and 100 learners whose addresses contain markup. */
function manyMembers(node: Node): string {
  const status = clusterStatus(node.raft);
  const [member] = status.members;
  const members = Array.from({ length: 109 }, (_, index) => ({
    ...member,
    id: index + 1,
    address: `${MARKUP}:${index}`,
    role: index < 9 ? 'voter' : 'learner',
  }));
  const line = (update: object): string => `${JSON.stringify({ status, history: [], mayAct: true, ...update })}\n`;
  const first = line({ history: [{ number: 1, atMs: 0, level: 'info', message: 'long ago' }] });
  return first + line({}).repeat(130) + line({ status: { ...status, members } });
}

async function showLargeClusterThatFreezes(t: TestContext, page: Page, node: Node): Promise<void> {
  const serve = operationsService(node);
  const server = createServer((request, response) => {
    if (request.url === '/raft/watch') {
      response.write(manyMembers(node));
    } else {
      serve(request, response);
    }
  });
  t.after(() => closeServer(server));
  // The page's clock advances only when the test advances it.
  await page.clock.install({ time: 0 });
  await page.clock.pauseAt(3_600_000);
  await page.goto(`http://${await listen(server)}/raft/ui`);
  await page.clock.runFor(200);
  await page.getByRole('button', { name: 'Promote node 109' }).waitFor();
  await page.getByText('long ago').waitFor();
  const heightPx = await page.evaluate<number>('document.documentElement.scrollHeight');
  assert.ok(heightPx < 2500, 'the list scrolls by itself');
  assert.notEqual(await page.title(), '1');
  await page.clock.runFor(5000);
  await page.getByRole('heading', { name: `Node ${node.nodeId} is not responding` }).waitFor();
  assert.equal(await page.locator('.good, td button').count(), 0);
}

describe('the dashboard', () => {
  test('is built from the current sources', async () => {
    const built = await buildPage();
    assert.ok(readFileSync(TARGET, 'utf8') === built, 'run: npm run page -w zlayer-consensus-dashboard');
  });

  test('guides an operator through a failover', async (t) => {
    const browser = await openBrowser(t);
    if (browser === null) {
      return;
    }
    const nodes = await startNodes(t);
    const leader = nodes.find((node) => node.isLeader());
    const follower = nodes.find((node) => node !== leader);
    assert.ok(leader !== undefined && follower !== undefined);
    const page = await browser.newPage();
    const errors: string[] = [];
    page.on('pageerror', ({ message }) => errors.push(message));
    const asked = new Set<string>();
    page.on('request', (request) => asked.add(new URL(request.url()).host));

    await page.goto(`http://${follower.address}/raft/ui`);
    await page.getByLabel('Token').fill('wrong');
    await page.getByRole('button', { name: 'Show' }).click();
    await page.getByText('The node rejected this token').waitFor();
    await logIn(page, follower);
    await page.getByRole('heading', { name: `Node ${leader.nodeId} leads` }).waitFor();
    assert.equal(await page.locator('h1').textContent(), MARKUP);
    assert.deepEqual([...asked], [follower.address], 'nothing comes from elsewhere');

    await leader.raft.shutdown();
    const next = await Promise.any(
      nodes
        .filter((node) => node !== leader)
        .map(async (node) => {
          await node.wait(60_000).metrics(() => node.isLeader(), 'this node to lead');
          return node;
        }),
    );
    await page.getByText(`Node ${next.nodeId} leads since`).waitFor();
    await logIn(page, next);
    await page.getByRole('heading', { name: 'At risk' }).waitFor();
    await page.getByText(`Node ${leader.nodeId} is not responding.`).waitFor();

    const remove = page.getByRole('button', { name: `Remove node ${leader.nodeId}` });
    await remove.click();
    await page.getByText('2 voters are left, of which none may fail').waitFor();
    await page.keyboard.press('Escape');
    assert.equal(next.voterCount(), 3, 'nothing happens before it is confirmed');
    await remove.click();
    await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click();
    await page.getByText(`Done: remove node ${leader.nodeId}`).waitFor();
    assert.equal(next.voterCount(), 2);

    await page.getByText(`127.0.0.1 requested removeMember {"id":${leader.nodeId}}`).waitFor();
    const told = await page.getByRole('listitem').allTextContents();
    assert.doesNotMatch(told.join(), /can't form yet.*the members are/, 'not once it has formed');

    await showLargeClusterThatFreezes(t, page, next);
    assert.deepEqual(errors, []);
  });
});
