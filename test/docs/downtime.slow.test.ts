/** Follows "Deploying with downtime" of docs/reference/releases.md on three real nodes. */
import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { type AppNode, appBuilder } from 'zlayer-consensus/app';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const LIMIT = { timeoutMs: 30_000 };
const { command, define } = appBuilder(() => ({ balance: 0 }));
const inEuros = define({
  commands: { deposit: command({ run: (account, euros: number) => (account.balance += euros) }) },
});
type Node = AppNode<typeof inEuros>;

async function createCluster(t: TestContext) {
  const [folder, peers] = [temporaryDirectory(), await freeAddresses(3)];
  const blocks = findCodeBlocks(readRepositoryFile('docs/reference/releases.md'));
  symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
  writeFileSync(join(folder, 'app.mts'), blocks.find(({ code }) => code.includes('counted euros'))?.code ?? '');
  const inCents: typeof inEuros = (await import(join(folder, 'app.mts'))).app;
  const start = async (id: number, app: typeof inEuros): Promise<Node> => {
    const directory = join(folder, `${id}`);
    const node = await startNode({ id, address: peers[id - 1] ?? '', peers, directory, app, logger: SILENT_LOGGER });
    t.after(() => node.shutdown());
    return node;
  };
  const startAll = (app: typeof inEuros) => Promise.all([start(1, app), start(2, app), start(3, app)]);
  return { inCents, start, startAll };
}

async function stopWhenCaughtUp(nodes: readonly Node[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.ensureLinearizable(LIMIT)));
  await Promise.all(nodes.map((node) => node.shutdown()));
}

async function expectMigration(node: Node): Promise<void> {
  await node.wait(LIMIT.timeoutMs).metrics(() => node.requestVersion() === 2);
  assert.equal((await node.commands.deposit(1, LIMIT)).value, 5100);
}

test('no write is applied before the migration', async (t) => {
  const { inCents, start, startAll } = await createCluster(t);
  const old = await startAll(inEuros);
  await old[0].commands.deposit(50, LIMIT);
  await stopWhenCaughtUp(old);
  const [node] = await Promise.all([start(1, inCents), start(2, inCents)]);
  assert.equal(await node.read(({ balance }) => balance, LIMIT), 50);
  await assert.rejects(node.commands.deposit(1), { code: 'BUSY' });
  assert.equal(node.health().ready, false);
  await start(3, inCents);
  await expectMigration(node);
});

test('a node that has missed an old request stops, and the steps can be repeated', async (t) => {
  const { inCents, startAll } = await createCluster(t);
  const [first, second, lagging] = await startAll(inEuros);
  // A node without any request would wait for the version, and fail already in its start.
  await first.commands.deposit(0, LIMIT);
  await stopWhenCaughtUp([lagging]);
  await first.commands.deposit(50, LIMIT);
  await stopWhenCaughtUp([first, second]);
  const next = await startAll(inCents);
  await assert.rejects(next[2].ensureLinearizable(LIMIT), { code: 'FATAL' });
  await Promise.all(next.map((node) => node.shutdown()));
  // The node that has stopped has set the exit code.
  process.exitCode = undefined;
  await stopWhenCaughtUp(await startAll(inEuros));
  await expectMigration((await startAll(inCents))[2]);
});
