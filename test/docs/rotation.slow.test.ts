/** Follows "Rotation" in docs/operations/security.md for certificates, with a ledger on declared tables. */
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { connect } from 'node:tls';
import { promisify } from 'node:util';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { SILENT } from '../../packages/consensus/test/support/cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../support/real-time.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { checkLedger, deposit, type LedgerApp, ledgerApp, retryDeposits } from './ledger-app.ts';
import { blocksOf, PROGRAM } from './site.ts';

const IDS = [1, 2, 3];

test('renews a certificate and replaces the authority, while the nodes keep running', async (t) => {
  const folder = temporaryDirectory();
  const peers = await freeAddresses(3);
  const path = (name: string): string => join(folder, name);
  const read = (name: string): string => readFileSync(path(name), 'utf8');
  const run = (script: string) => {
    const local = script.replaceAll(/10\.0\.0\.\d/g, '127.0.0.1').replace('zlayer-consensus', PROGRAM);
    return promisify(execFile)('sh', ['-ec', local], { cwd: folder });
  };
  const [createCertificates = ''] = blocksOf('security', 'Securing a cluster');
  await run(createCertificates);
  await run(createCertificates.replace('--to tls', '--to next'));
  const bothAuthorities = read('tls/ca.pem') + read('next/ca.pem');
  /** Returns the options of the client `orders`, with the certificate from this folder. */
  const tlsFrom = (from: string) => ({
    ca: bothAuthorities,
    cert: read(`${from}/orders.pem`),
    key: read(`${from}/orders.key`),
  });
  const nodes = await Promise.all(
    peers.map((address, position) => {
      const id = position + 1;
      const tls = {
        caFile: path('tls/ca.pem'),
        certFile: path(`tls/node-${id}.pem`),
        keyFile: path(`tls/node-${id}.key`),
      };
      const credentials = { orders: { role: 'write', certificate: 'orders' } } as const;
      const settings = { id, address, peers, directory: path(`node-${id}`), config: REAL_TIME_CONFIG, logger: SILENT };
      return startNode({ ...settings, tls, credentials, app: ledgerApp('tables') });
    }),
  );
  t.after(() => Promise.all(nodes.map((node) => node.shutdown())));

  /** Resolves with the serial number of the node's certificate, or with `null` if the node refuses the client's. */
  const serialOf = async (id: number, from: string): Promise<string | null> => {
    const socket = connect({ host: '127.0.0.1', port: Number(peers[id - 1]?.split(':')[1]), ...tlsFrom(from) });
    socket.write('GET /livez HTTP/1.1\r\nhost: node\r\n\r\n');
    const serial = once(socket, 'data').then(() => socket.getPeerX509Certificate()?.serialNumber ?? null);
    return await Promise.race([serial, once(socket, 'close').then(() => null)])
      .catch(() => null)
      .finally(() => socket.destroy());
  };
  const untilLoaded = async (from: string): Promise<void> => {
    for (const id of IDS) {
      const { serialNumber } = new X509Certificate(read(`tls/node-${id}.pem`));
      await until(async () => (await serialOf(id, from)) === serialNumber, `the files of node ${id}`);
    }
  };
  const names: string[] = [];
  const assertWorks = async (from: string): Promise<void> => {
    await using client = new ConsensusClient({ endpoints: peers, tls: tlsFrom(from), timeoutMs: 60_000 });
    await retryDeposits(client.app<LedgerApp>(), names);
    names.push(`user-${names.length}`);
    await deposit(client.app<LedgerApp>(), names.at(-1) ?? '', names.length);
    await Promise.all(nodes.map((node) => checkLedger(node, names)));
  };
  await assertWorks('tls');

  rmSync(path('tls/node-1.pem'));
  rmSync(path('tls/node-1.key'));
  await run(createCertificates.replace(/ --node 2.*/, ''));
  await untilLoaded('tls');
  await assertWorks('tls');

  writeFileSync(path('tls/ca.pem'), bothAuthorities);
  await untilLoaded('next');
  for (const name of IDS.flatMap((id) => [`node-${id}.pem`, `node-${id}.key`])) {
    copyFileSync(path(`next/${name}`), path(`tls/${name}`));
  }
  await untilLoaded('next');
  await assertWorks('next');
  copyFileSync(path('next/ca.pem'), path('tls/ca.pem'));
  for (const id of IDS) {
    await until(async () => (await serialOf(id, 'tls')) === null, `node ${id} to refuse the old authority`);
  }
  await assertWorks('next');
});
