/** Follows the procedures with which four pages of docs/operations begin, with one folder for each machine. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { ConsensusClient } from 'zlayer-consensus/client';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { checkLedger, deposit, type LedgerApp, retryDeposits } from './ledger-app.ts';
import { appSource, blocksOf, PROGRAM } from './site.ts';

const IDS = [1, 2, 3];
const APP = appSource('tables');

test('starts a cluster, secures it, backs it up, restores it and replaces a node', async (t) => {
  const folder = temporaryDirectory();
  const peers = await freeAddresses(3);
  const machine = (id: number): string => join(folder, `machine-${id}`);
  const localize = (text: string): string =>
    text
      .replaceAll(/10\.0\.0\.(\d):9000/g, (_address, id) => peers[id - 1] ?? '')
      .replaceAll(/10\.0\.0\.\d/g, '127.0.0.1')
      .replaceAll('/etc/orders/token', join(machine(1), 'token'))
      .replaceAll('/var/lib/app', 'app')
      .replaceAll('/backups/', '');
  const run = (script: string) =>
    promisify(execFile)('sh', ['-ec', localize(script).replaceAll('zlayer-consensus', PROGRAM)], { cwd: machine(1) });
  const succeeds = (script: string): Promise<boolean> => run(script).then(Boolean, () => false);
  const start = (id: number) => new NodeProcess(t, ['../node.mjs'], { cwd: machine(id), env: { NODE_ID: `${id}` } });
  const startEmpty = async (id: number): Promise<NodeProcess> => {
    const node = start(id);
    await until(() => /wait/.test(node.stderr), 'the log line of a node that waits to be added');
    return node;
  };
  const stop = (nodes: NodeProcess[]) => Promise.all(nodes.map((node) => node.kill('SIGTERM')));
  symlinkSync(fileURLToPath(new URL('../../node_modules', import.meta.url)), join(folder, 'node_modules'));
  for (const id of IDS) {
    mkdirSync(machine(id));
  }

  // On loopback, the nodes need no permission to create the cluster.
  const [createToken = '', program = '', , status = ''] = blocksOf('running', 'Starting a cluster');
  await run(createToken);
  writeFileSync(join(folder, 'node.mjs'), APP + localize(program));
  const plainNodes = IDS.map(start);
  await until(() => succeeds(`${status.trim()} --check`));
  await stop(plainNodes);

  const [createCertificates = '', secureStart = '', secureStatus = ''] = blocksOf('security', 'Securing a cluster');
  await run(createCertificates);
  for (const id of [2, 3]) {
    for (const name of ['ca.pem', `node-${id}.pem`, `node-${id}.key`]) {
      cpSync(join(machine(1), 'tls', name), join(machine(id), 'tls', name));
    }
  }
  const secured = program.replace(/await startNode\((.*)\);/, (_call, others) => secureStart.replace('others', others));
  writeFileSync(join(folder, 'node.mjs'), APP + localize(secured));
  const secureNodes = IDS.map(start);
  await until(() => succeeds(secureStatus));
  assert.equal(await succeeds(status), false);

  const read = (name: string): string => readFileSync(join(machine(1), 'tls', name), 'utf8');
  /** Checks that the ledger has the deposits of `names`, and adds one. */
  const append = async (names: readonly string[], name: string): Promise<void> => {
    const tls = { ca: read('ca.pem'), cert: read('orders.pem'), key: read('orders.key') };
    await using client = new ConsensusClient({ endpoints: peers, tls });
    const ledger = client.app<LedgerApp>();
    await retryDeposits(ledger, names);
    await deposit(ledger, name, names.length + 1);
    await checkLedger(ledger, [...names, name]);
  };
  const tlsFlags = secureStatus.slice(secureStatus.indexOf('--url')).trim();
  const runWithTls = (script: string) => run(script.replaceAll(/--url \S+ --token-file \S+/g, tlsFlags));
  await append([], 'saved');
  await runWithTls(blocksOf('backups', 'Backing up').join(''));
  await append(['saved'], 'lost');

  const [restore = '', addNodes = ''] = blocksOf('backups', 'Restoring');
  await stop(secureNodes);
  for (const id of IDS) {
    renameSync(join(machine(id), 'app'), join(machine(id), 'old'));
  }
  await run(restore);
  start(1);
  await until(() => succeeds(secureStatus));
  const [, third] = await Promise.all([startEmpty(2), startEmpty(3)]);
  await runWithTls(addNodes);
  await until(() => succeeds(secureStatus));
  await append(['saved'], 'later');

  const [removeNode = '', addNode = ''] = blocksOf('membership', 'Replacing a node');
  await third.kill();
  renameSync(join(machine(3), 'app'), join(machine(3), 'lost'));
  await runWithTls(removeNode);
  await startEmpty(3);
  await runWithTls(addNode);
  await until(() => succeeds(secureStatus));
  await append(['saved', 'later'], 'last');
});
