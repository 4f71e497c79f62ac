/** Runs the commands of the runbooks in a shell, against three nodes of an application with typed commands. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { startNode } from 'zlayer-consensus';
import { type App, appBuilder } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { GroupClient, startHost } from 'zlayer-groups';
import { ordersApp, PAID } from '../../packages/cli/test/orders-app.ts';
import { SILENT } from '../../packages/consensus/test/support/cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../support/real-time.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { checkLedger, deposit, type LedgerApp, ledgerApp, retryDeposits, STATE_KINDS } from './ledger-app.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const MAIN = fileURLToPath(new URL('../../packages/cli/src/main.ts', import.meta.url));
const NODE = `"${process.execPath}" --conditions=zlayer-source --no-warnings`;
const PROGRAM = `${NODE} "${MAIN}"`;
const RECOVERY_PAGE = 'docs/operations/disaster-recovery.md';
const DIVERGENCE_PAGE = 'docs/operations/state-divergence.md';
const [TOKEN, WRITER_TOKEN] = ['the-secret-of-the-cluster', 'the-secret-of-a-writer'];

function commandsOf(page: string, level: number, title: string, position = 0): string[] {
  const section = findSections(readRepositoryFile(page), level).find(({ heading }) => heading === title);
  const block = findCodeBlocks(section?.text ?? '')[position];
  assert.ok(block !== undefined, `${page} has no commands under "${title}"`);
  return block.code.trim().split('\n');
}

/** @param fee What a bad release takes from each deposit. */
function accountsApp(fee: bigint, send: (name: string) => void) {
  const { command, query, effect, define } = appBuilder(() => ({ accounts: new Map<string, { balance: bigint }>() }));
  const welcome = effect({ run: async ({ name }: { name: string; at: Date }) => send(name), maxAttempts: 1 });
  const report = effect({
    run: (_name: string) => assert.fail('no report'),
    queueOf: (name) => name,
    backoffMs: 300_000,
  });
  const commands = {
    deposit: command({ run: ({ accounts }, name: string) => void accounts.set(name, { balance: 400n - fee }) }),
    greet: command({ run: (_state, name: string, { emit }) => void emit(welcome, { name, at: new Date(0) }) }),
    audit: command({ run: (_state, name: string, { emit }) => void emit(report, name) }),
  };
  return define({
    commands,
    queries: { all: query({ run: ({ accounts }) => [...accounts] }) },
    effects: { welcome, report },
  });
}

/** @param appOf Returns the release with which a node begins. */
async function startService<View, Commands, Queries>(
  t: TestContext,
  appOf: (id: number) => App<View, Commands, Queries>,
  config: object = {},
) {
  const folder = temporaryDirectory();
  const peers = await freeAddresses(3);
  const logged: string[] = [];
  const log = (_fields: unknown, message: string): void => void logged.push(message);
  writeFileSync(join(folder, 'token'), TOKEN);
  writeFileSync(join(folder, 'writer'), WRITER_TOKEN);
  const start = async (id: number, app = appOf(id)) => {
    const node = await startNode({
      id,
      address: peers[id - 1] ?? '',
      directory: join(folder, `node-${id}`),
      authToken: TOKEN,
      credentials: { writer: { role: 'write', token: WRITER_TOKEN } },
      logger: { debug: log, info: log, warn: log, error: log },
      config: { ...REAL_TIME_CONFIG, ...config },
      app,
      peers,
    });
    t.after(() => node.shutdown());
    return node;
  };
  const nodes = await Promise.all([start(1), start(2), start(3)]);
  return { nodes, start, peers, run: shellIn(folder, peers), logged, folder };
}

/** The returned function resolves with stdout and stderr, once the command has exited with `code`. */
function shellIn(folder: string, peers: readonly string[]) {
  return async (command: string, code = 0): Promise<string> => {
    const line = command
      .replace('/var/lib/app', 'node-2')
      .replace('zlayer-consensus', PROGRAM)
      .replaceAll('/data/', '')
      .replaceAll(/10\.0\.0\.(\d):9000/g, (_address, id) => peers[id - 1] ?? '');
    const [found, text] = await new Promise<[unknown, string]>((resolve) =>
      execFile('sh', ['-c', line], { cwd: folder }, (error, out, err) => resolve([error?.code ?? 0, out + err])),
    );
    assert.equal(found, code, `${command}\n${text}`);
    return text;
  };
}

/** Deposits into one new account after another. The returned function ends that, and resolves with their names. */
function startLoad(t: TestContext, write: (name: string, number: number) => Promise<unknown>) {
  const names: string[] = [];
  let isEnded = false;
  const loading = (async () => {
    while (!isEnded) {
      const name = `user-${names.length}`;
      await write(name, names.length + 1);
      names.push(name);
      await setTimeout(100);
    }
  })();
  const end = async () => {
    isEnded = true;
    await loading;
    return names;
  };
  t.after(() => end().catch(() => undefined));
  /** Resolves once three more deposits have succeeded. */
  const progress = (count = names.length + 3) => Promise.race([loading, until(() => names.length >= count)]);
  return { progress, end };
}

for (const kind of STATE_KINDS) {
  test(`finds the one row that a bad release has changed (${kind})`, async (t) => {
    const { nodes, start, run } = await startService(t, () => ledgerApp(kind));
    const [node] = nodes;
    await Promise.all(Array.from({ length: 350 }, (_, number) => node.commands.deposit(`user-${number}`)));
    await nodes[2].ensureLinearizable();
    await nodes[2].shutdown();
    const bad = await start(3, ledgerApp(kind, 1n));
    await node.commands
      .deposit('user-17', { idempotencyKey: 'second' })
      .catch((error) => assert.equal(error.code, 'INDETERMINATE'));
    const reason = () => bad.health().reasons.find(({ code }) => code === 'STATE_DIVERGED');
    await until(() => reason() !== undefined && node.health().ready && bad.metrics().state !== 'leader');
    assert.match(reason()?.message ?? '', /backup --url URL --force.*inspect --state/);

    const commands = commandsOf(DIVERGENCE_PAGE, 2, 'Looking at a fenced state');
    const ofFenced = commands[1] ?? '';
    assert.match(await run(ofFenced.replace(' --force', ''), 1), /node 3 is not ready: .*\(--force/);
    for (const command of commands.slice(0, -1)) {
      await run(command);
    }
    const differences = (await run(commands.at(-1) ?? '', 1)).split('\n').filter((line) => line.includes('"path"'));
    const path = `[${kind === 'memory' ? '"state",' : ''}"accounts",{"key":"user-17"}]`;
    assert.deepEqual(differences, [
      `< {"path":${path},"value":{"balance":{"$bigint":"800"},"name":"user-17"}}`,
      `> {"path":${path},"value":{"balance":{"$bigint":"799"},"name":"user-17"}}`,
    ]);
  });

  test(`rolls back a wrong majority of nodes under load, and no write fails (${kind})`, async (t) => {
    const { nodes, start, peers, run } = await startService(t, (id) => ledgerApp(kind, id === 3 ? 0n : 1n));
    const client = new ConsensusClient({ endpoints: peers, authToken: TOKEN, timeoutMs: 30_000 });
    const load = startLoad(t, (name, number) => deposit(client.app<LedgerApp>(), name, number));
    t.after(() => client.close());
    const fencedIds = () =>
      nodes
        .filter((node) => node.health().reasons.some(({ code }) => code === 'STATE_DIVERGED'))
        .map((node) => node.nodeId);
    const rollBack = async (id: number): Promise<void> => {
      await nodes[id - 1]?.shutdown();
      await load.progress();
      nodes[id - 1] = await start(id, ledgerApp(kind));
    };
    const [toFirst = '', toSecond = ''] = commandsOf(DIVERGENCE_PAGE, 2, 'Rolling back a wrong majority');
    await until(() => fencedIds().join() === '3');
    await rollBack(1);
    await until(() => fencedIds().length === 2);
    await run(toFirst);
    await until(() => fencedIds().join() === '2' && nodes[0].health().ready && nodes[2].health().ready);
    await rollBack(2);
    await run(toSecond);
    await load.progress();
    const names = await load.end();
    for (const node of nodes) {
      await retryDeposits(node, names);
      await checkLedger(node, names);
    }
  });
}

test('rolls back a wrong majority of hosts under load, and no write fails', async (t) => {
  const [folder, peers] = [temporaryDirectory(), await freeAddresses(3)];
  writeFileSync(join(folder, 'token'), TOKEN);
  const run = shellIn(folder, peers);
  const start = async (id: number, fee: bigint) => {
    const kinds = { bank: accountsApp(fee, () => undefined) };
    const place = { id, address: peers[id - 1] ?? '', peers, directory: join(folder, `host-${id}`) };
    const logger = { debug() {}, info() {}, warn() {}, error() {} };
    const host = await startHost({ ...place, authToken: TOKEN, config: REAL_TIME_CONFIG, logger, kinds });
    t.after(() => host.shutdown());
    return host;
  };
  const hosts = await Promise.all([start(1, 1n), start(2, 1n), start(3, 0n)]);
  const client = new GroupClient<{ bank: ReturnType<typeof accountsApp> }>({
    endpoints: peers,
    authToken: TOKEN,
    timeoutMs: 30_000,
  });
  const load = startLoad(t, (name) => client.group('bank', 'north').commands.deposit(name));
  t.after(() => client.close());
  const fencedIds = async () => (await hosts[2].status()).groups?.diverged.flatMap(({ fenced }) => fenced) ?? [];
  const rollBack = async (id: number): Promise<void> => {
    await hosts[id - 1]?.shutdown();
    await load.progress();
    hosts[id - 1] = await start(id, 0n);
  };
  const [toFirst = '', toOthers = ''] = commandsOf(DIVERGENCE_PAGE, 3, 'Rolling back hosts of groups');
  await until(async () => (await fencedIds()).join() === '3');
  await rollBack(1);
  await load.progress();
  await run(toFirst);
  await until(async () => (await fencedIds()).join() === '2');
  await rollBack(2);
  await run(toOthers);
  await load.progress();
  const accounts = (await load.end()).map((name) => [name, { balance: 400n }]);
  await until(async () => (await fencedIds()).length === 0);
  for (const host of hosts) {
    assert.deepEqual(await host.group('bank', 'north').queries.all(), accounts);
  }
});

test('lists the queues with the longest backlog, and prints their names as text', async (t) => {
  const { nodes, run } = await startService(t, () => accountsApp(0n, () => undefined));
  await Promise.all(['ada', 'bob\u001b[2J', 'bob\u001b[2J'].map((name) => nodes[0].commands.audit(name)));
  await until(() => nodes[0].metrics().app?.effects[0]?.failing === 3);
  const [list = ''] = commandsOf('docs/reference/timers-and-effects.md', 2, 'A queue for each receiver');
  const lines = (await run(list)).split('\n');
  assert.deepEqual(lines.slice(0, 3), [
    'The queues with the longest backlog',
    '  report "bob\\u001b[2J": 0 pending, 2 failing, 0 dead',
    '  report "ada": 0 pending, 1 failing, 0 dead',
  ]);
  assert.ok(lines.some((line) => line.startsWith('  effect  report, queue "ada", attempts: 1')));
  assert.equal(JSON.parse(await run(`${list} --json`)).length, 3);
});

test('retries a dead letter, and discards another', async (t) => {
  let sent: string[] | null = null;
  const send = (name: string): void => void (sent ?? assert.fail('the receiver is down')).push(name);
  const { nodes, run, logged } = await startService(t, () => accountsApp(0n, send));
  const [node] = nodes;
  for (const [count, name] of ['ada', 'bob'].entries()) {
    await node.commands.greet(name);
    await until(async () => (await node.deadLetters.list()).length > count);
  }
  const [list = '', retry = ''] = commandsOf('docs/guide/timers-and-effects.md', 3, 'Retrying a dead letter');
  const [ada, bob] = JSON.parse(await run(`${list} --json`));
  assert.deepEqual(ada.input, { at: { $Date: '1970-01-01T00:00:00.000Z' }, name: 'ada' });
  assert.match(await run(list), new RegExp(`^${ada.key}\n  effect  welcome.*\n  error .*the receiver is down`));
  for (const command of [list, retry.replace('KEY', ada.key)]) {
    assert.match(await run(command.replace(/token$/, 'writer'), 1), /admin/);
  }

  const delivered: string[] = [];
  sent = delivered;
  await run(retry.replace('KEY', ada.key));
  await run(retry.replace('retry KEY', `discard ${bob.key}`));
  await until(() => delivered.length > 0);
  assert.deepEqual([delivered, await run(list)], [['ada'], 'no dead letters\n']);
  assert.match(await run(retry.replace('KEY', bob.key), 1), /there is no dead letter/);
  assert.ok(logged.some((line) => line.includes(`retryDeadLetter {"key":"${ada.key}"}`) && line.endsWith('OK')));
});

for (const kind of ['tables', 'memory'] as const) {
  test(`gets deleted orders back (${kind}): refunded orders stay refunded, and later writes are kept`, async (t) => {
    const refunds: string[] = [];
    const app = ordersApp(kind, { onRefund: (id) => void refunds.push(id) });
    const config = { maxInSnapshotLogToKeep: 0, maxLogBytesSinceBackup: 2 ** 20 };
    const { nodes, peers, folder } = await startService(t, () => app, config);
    const [address = ''] = await freeAddresses(1);
    const run = shellIn(folder, [...peers, address]);
    const client = new ConsensusClient({ endpoints: peers, authToken: TOKEN });
    t.after(() => client.close());
    const { commands, queries } = client.app<typeof app>();
    const ids = Array.from({ length: 100 }, (_, number) => `old-${number}`);
    await Promise.all(ids.map((id) => commands.place(id)));
    await run('zlayer-consensus backup --to backup --url 10.0.0.2:9000 --token-file token');
    await Promise.all(ids.slice(0, 20).map((id) => commands.refund(id)));
    await until(() => refunds.length === 20);
    await commands.erase('old-50');
    const placeOnce = (id: string) => commands.place(id, { idempotencyKey: id });
    await placeOnce('between');
    const before = await queries.all();
    await commands.purge();
    await commands.place('later');
    await commands.place('old-70');
    const later = await queries.all();
    await nodes[1].ensureLinearizable();
    await nodes[1].raft.trigger().snapshot();

    const step = (position: number) => commandsOf(RECOVERY_PAGE, 2, 'Repairing a wrong request', position).join();
    const found = await run(step(0));
    assert.match(found, /purged +\d+:1\d\d\n/, 'the backup has released the entries before it');
    const [, index = ''] = /^ *([\d,]+) .*command: 'purge'/m.exec(found) ?? [];
    t.diagnostic(await run(step(1).replace('5127', index)));
    const options = { id: 1, address, peers: [address], authToken: TOKEN, logger: SILENT, app };
    const copy = await startNode({
      ...options,
      directory: join(folder, 'copy'),
      config: { ...REAL_TIME_CONFIG, clusterName: 'repair' },
    });
    t.after(() => copy.shutdown());
    assert.deepEqual(await copy.queries.all(), before);
    if (kind === 'memory') {
      await copy.shutdown();
    }
    await run(step(kind === 'tables' ? 2 : 3));
    await run(step(4));

    const repaired = await queries.all();
    assert.deepEqual(repaired, { ...before, ...later });
    assert.equal(Object.values(repaired).filter(({ status }) => status !== PAID).length, 20);
    assert.equal(repaired['old-50'], undefined);
    assert.deepEqual(await commands.refund('old-3'), { ok: true, value: false });
    assert.equal(refunds.length, 20);
    await placeOnce('between');
    assert.deepEqual(await queries.all(), repaired, 'the key is still known');
    if (kind === 'tables') {
      const byStatus = `rows orders --by status --prefix '{"status":"refunded"}' --url 10.0.0.1:9000 --token-file token`;
      const lines = (await run(`zlayer-consensus ${byStatus}`)).trim().split('\n');
      assert.deepEqual(
        lines.map((line) => JSON.parse(line).id),
        ids.slice(0, 20).sort(),
      );
    }

    // A job that runs again deletes the same rows.
    await commands.purge();
    assert.equal((await queries.all())['old-30'], undefined);
    await run(step(4));
    assert.deepEqual((await queries.all())['old-30'], before['old-30']);
  });
}
