/** The `certificates` command, and the replacement of its files under a running cluster. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { firstStart } from '../../../test/support/first-start.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { runCli } from '../src/run-cli.ts';

function certificates(t: TestContext, ...args: readonly string[]): Promise<number> {
  const terminal = { stdin: new PassThrough(), stdout: new PassThrough(), stderr: new PassThrough() };
  return runCli(['certificates', ...args], { terminal, signal: t.signal });
}

test('reuses the authority, keeps keys private, and overwrites nothing', async (t) => {
  const to = temporaryDirectory();
  assert.equal(await certificates(t, '--to', to, '--node', '7=a.example,10.0.0.1', '--cluster-name', 'my app'), 0);
  assert.equal(await certificates(t, '--to', to, '--client', 'alice'), 0);
  const read = (name: string): X509Certificate => new X509Certificate(readFileSync(join(to, `${name}.pem`)));
  assert.equal(read('node-7').subjectAltName, 'URI:zlayer-consensus:/my%20app/7, DNS:a.example, IP Address:10.0.0.1');
  assert.ok(read('alice').verify(read('ca').publicKey) && read('node-7').verify(read('ca').publicKey));
  assert.equal(statSync(join(to, 'ca.key')).mode & 0o777, 0o600);
  assert.equal(await certificates(t, '--to', to, '--client', 'alice'), 1);
  for (const args of [[], ['--node', '1=a:9000'], ['--client', '../a'], ['--client', 'ca']]) {
    assert.equal(await certificates(t, '--to', to, ...args), 64, args.join(' '));
  }
});

test('all certificates and the authority of a loaded cluster are replaced without a failed call or an election', async (t) => {
  const root = temporaryDirectory();
  const names = ['node-1', 'node-2', 'node-3', 'orders'];
  for (const generation of ['old', 'new']) {
    const nodes = [1, 2, 3].flatMap((id) => ['--node', `${id}=127.0.0.1`]);
    assert.equal(await certificates(t, '--to', join(root, generation), ...nodes, '--client', 'orders'), 0);
  }
  const install = (file: string, ...generations: readonly string[]): void =>
    writeFileSync(join(root, file), generations.map((each) => readFileSync(join(root, each, file))).join(''));
  const ownFiles = names.flatMap((name) => [`${name}.pem`, `${name}.key`]);
  for (const file of ['ca.pem', ...ownFiles]) {
    install(file, 'old');
  }
  const tlsOf = (name: string) => ({
    caFile: join(root, 'ca.pem'),
    certFile: join(root, `${name}.pem`),
    keyFile: join(root, `${name}.key`),
  });
  const peers = await freeAddresses(3);
  let loads = 0;
  const ignore = (): void => undefined;
  const info = (_fields: object, message: string): void => {
    loads += Number(message === 'loaded new TLS certificates');
  };
  // Elections that a busy machine causes would say nothing about the rotation.
  const config = { electionTimeoutMinMs: 60_000, electionTimeoutMaxMs: 120_000, proposeTimeoutMs: 60_000 };
  const start = async (address: string, index: number, options: object = {}) => {
    const node = await startNode({
      ...options,
      id: index + 1,
      address,
      peers: peers.slice(0, 1),
      directory: null,
      join: index > 0,
      tls: tlsOf(`node-${index + 1}`),
      credentials: { orders: { role: 'write', certificate: 'orders' } },
      config,
      logger: { debug: ignore, info, warn: ignore, error: ignore },
      initialState: () => ({ count: 0 }),
      apply: (state, amount: number) => (state.count += amount),
    });
    t.after(() => node.shutdown());
    return node;
  };
  const leader = await firstStart((options) => start(peers[0] ?? '', 0, options));
  const nodes = [leader, await start(peers[1] ?? '', 1), await start(peers[2] ?? '', 2)];
  await leader.changeMembership([1, 2, 3]);
  const client = new ConsensusClient<number, number>({ endpoints: peers, tls: tlsOf('orders'), timeoutMs: 60_000 });
  t.after(() => client.close());
  const { currentTerm } = leader.metrics();
  let calls = 0;
  const loadUntil = async (isDone: () => boolean): Promise<void> => {
    do {
      calls += (await Promise.all([client, ...nodes].map((each) => each.propose(1)))).length;
      await setTimeout(5);
    } while (!isDone());
  };
  const streams = (change: string): number =>
    nodes.reduce((sum, { raft }) => sum + (raft.runtime.registry.counts.get(`http.stream.${change}`) ?? 0), 0);
  /** Changes the files, and waits until every node has loaded them and every stream in use has been replaced. */
  const step = async (change: () => void): Promise<void> => {
    const [loaded, opened] = [loads, streams('opened')];
    change();
    await loadUntil(() => loads >= loaded + 3 && streams('closed') >= opened);
  };
  await loadUntil(() => true);
  await step(() => install('ca.pem', 'old', 'new'));
  await step(() => {
    for (const file of ownFiles) {
      install(file, 'new');
    }
  });
  await step(() => install('ca.pem', 'new'));
  assert.equal(await leader.read(({ count }) => count), calls);
  assert.deepEqual(
    nodes.map((node) => node.metrics().currentTerm),
    [currentTerm, currentTerm, currentTerm],
  );
});
