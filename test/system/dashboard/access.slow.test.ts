/** The ways to reach the dashboard in a real browser: tokens, links between nodes, TLS and proxies. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { makeCertificate } from '../../../packages/consensus/test/adapters/network/http/self-signed.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { nginx, startProgram } from '../../support/proxy-programs.ts';
import { enterToken, logIn, openPage, runAdvice, startVoters, TOKEN, titled } from './operator.ts';

test('rejects a token that a header cannot hold, and asks again', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const [node = assert.fail()] = await startVoters(t, 1);
  await page.goto(`http://${node.address}/raft/ui`);
  const cases = [
    [`“${TOKEN}”`, 'Its character number 1 is not visible ASCII'],
    [`${TOKEN}\u200b`, 'Its character number 19 '],
    [TOKEN.replace('c', '\u0441'), 'Its character number 5 '],
    ['x'.repeat(20_000), ''],
  ] as const;
  for (const [token, hint] of cases) {
    await enterToken(page, token);
    await page.getByText(`The node rejected this token. ${hint}`).waitFor();
    await page.reload();
  }
  await enterToken(page);
  await titled(page, /^Healthy/);
});

test('asks for the token again after a sign-out on another node and Back', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const [first = assert.fail(), second = assert.fail()] = await startVoters(t, 2);
  await logIn(page, first);
  await page.getByRole('link', { name: second.address }).click();
  await enterToken(page);
  await titled(page, /^Healthy/);
  await page.getByRole('button', { name: 'Sign out' }).click();
  await titled(page, /^Cluster dashboard$/);
  await page.goBack();
  await page.getByLabel('Token').waitFor();
  assert.equal(new URL(page.url()).host, first.address);
  await page.reload();
  await enterToken(page);
  await titled(page, /^Healthy/);
  // Playwright turns off the cache in which a browser keeps the pages that it leaves.
  await page.evaluate("dispatchEvent(new PageTransitionEvent('pagehide', { persisted: true }))");
  await page.getByLabel('Token').waitFor();
});

test('works with TLS at a clientAddress, without links to the ports of peers', async (t) => {
  const page = await openPage(t);
  if (page === null) {
    return;
  }
  const issuer = makeCertificate('authority');
  const clientAddresses = await freeAddresses(3);
  const nodes = await startVoters(t, 3, (id) => ({
    tls: { ...makeCertificate('node', `zlayer-consensus:/zlayer/${id}`, { issuer, isLeaf: true }), ca: issuer.cert },
    clientAddress: clientAddresses[id - 1],
  }));
  const [own = assert.fail(), other = assert.fail()] = nodes.filter((node) => !node.isLeader());
  await page.goto(`https://${clientAddresses[own.nodeId - 1]}/raft/ui`);
  await enterToken(page);
  await page.getByRole('rowheader', { name: other.address }).waitFor();
  assert.equal(await page.getByRole('link').count(), 0);
  await other.raft.shutdown();
  await runAdvice(page, 'remove', { '--ca': issuer.cert });
  assert.equal(own.voterCount(), 2);
});

for (const prefix of ['/ops/ledger/', '/raft/']) {
  test(`works behind nginx at ${prefix}`, async (t) => {
    const page = await openPage(t);
    if (page === null) {
      return;
    }
    const [own = assert.fail(), other = assert.fail()] = (await startVoters(t, 3)).filter((node) => !node.isLeader());
    // With buffers this large, a response that nginx may buffer would show nothing for minutes.
    const location = `location ${prefix} { proxy_pass http://nodes/raft/; proxy_buffer_size 4m; proxy_buffers 4 4m; }`;
    const proxy = await startProgram(t, nginx(location), own.address);
    if (proxy === null) {
      return;
    }
    await page.goto(`http://${proxy}${prefix}ui/`);
    assert.equal(page.url(), `http://${proxy}${prefix}ui`);
    await enterToken(page);
    await titled(page, /^Healthy/);
    assert.equal(await page.getByRole('link').count(), 0);
    await page.getByRole('button', { name: 'Snapshot node' }).click();
    await page.getByRole('button', { name: 'Build' }).click();
    await page.getByText('Done: build a snapshot').waitFor();
    await other.raft.shutdown();
    await runAdvice(page, 'remove');
    assert.equal(own.voterCount(), 2);
    await own.raft.shutdown();
    await titled(page, /^Node \d (stopped|is not responding)/);
  });
}
