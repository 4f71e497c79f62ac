import assert from 'node:assert/strict';
import { once } from 'node:events';
import { renameSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { HttpNetwork } from '../../../packages/consensus/src/adapters/network/http/index.ts';
import { readJsonFile, writeJsonFile } from '../../../packages/consensus/src/adapters/storage/data-directory.ts';
import { lockDirectory } from '../../../packages/consensus/src/adapters/system/directory-lock.ts';
import { systemFileSystem } from '../../../packages/consensus/src/adapters/system/system-file-system.ts';
import { ConsensusClient } from '../../../packages/consensus/src/client/index.ts';
import { type ConsensusConfig, startNode } from '../../../packages/consensus/src/index.ts';
import { backUpNode } from '../../../packages/consensus/src/offline/index.ts';
import { operationsService } from '../../../packages/consensus/src/operations/index.ts';
import { temporaryDirectory } from '../../../packages/consensus/test/adapters/storage/durable/run-log-process.ts';
import { StateEnvironment } from '../../../packages/lmdb/src/disk/state-environment.ts';
import { duringShortage, exhaustDescriptors, WITHOUT_PRLIMIT, withoutDescriptors } from '../../support/descriptors.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { temporaryDirectory as lastingDirectory } from '../../support/temporary-directory.ts';

const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

async function start(t: TestContext, directory: string, config: Partial<ConsensusConfig> = {}) {
  const [address = ''] = await freeAddresses(1);
  const counter = { initialState: () => ({ count: 0 }), apply: (state: { count: number }, _: string) => ++state.count };
  const node = await startNode({ id: 1, address, peers: [address], directory, config, logger, ...counter });
  t.after(async () => {
    await node.shutdown();
    process.exitCode = undefined;
  });
  return node;
}

/** Does not fit into the first segment. */
const LARGE = 'x'.repeat(2 * 1024 * 1024);

describe('while the process is out of file descriptors', { skip: WITHOUT_PRLIMIT }, () => {
  const calls: Record<string, (directory: string) => Promise<unknown>> = {
    'creating a directory': (directory) => systemFileSystem.makeDirectory(join(directory, 'a/b')),
    'listing a directory': (directory) => systemFileSystem.list(directory),
    'syncing a directory': (directory) => systemFileSystem.syncDirectory(directory),
    'removing a directory': (directory) => systemFileSystem.remove(directory),
    'locking a directory': async (directory) => (await lockDirectory(directory)).release(),
    'opening for reading': async (directory) => (await systemFileSystem.openForReading(`${directory}/file`)).close(),
    'opening a segment': async (directory) =>
      (await systemFileSystem.openForDurableWriting(`${directory}/file`)).close(),
    'reading a JSON file': (directory) => readJsonFile(directory, 'file'),
    'writing a JSON file': (directory) => writeJsonFile(directory, 'file', 2),
    'opening LMDB': async (directory) => (await StateEnvironment.create(directory)).close(),
  };
  for (const [name, call] of Object.entries(calls)) {
    test(`${name} is retried until it succeeds`, async (t) => {
      // A node loads the package `lmdb` when it starts. Like any import, that is not retried.
      await (await StateEnvironment.create(temporaryDirectory(t))).close();
      const directory = temporaryDirectory(t);
      writeFileSync(join(directory, 'file'), '1');
      await assert.doesNotReject(duringShortage(() => call(directory)));
    });
  }

  test('a node completes a new segment, a snapshot and a backup', async (t) => {
    const root = temporaryDirectory(t);
    const directory = join(root, 'data');
    const node = await start(t, directory);
    assert.equal(await duringShortage(() => node.propose(LARGE)), 1);
    const snapshot = await duringShortage(() => node.raft.trigger().snapshot());
    const backup = await duringShortage(() => backUpNode(node, { file: join(root, 'backup') }));
    assert.deepEqual(backup.header.lastLogId, snapshot?.meta.lastLogId);
    assert.equal(await node.propose(''), 2);
    await node.shutdown();
  });

  test('a client with a token file connects', async (t) => {
    const [address = ''] = await freeAddresses(1);
    // A client reads its token until it is closed.
    const authToken = { file: join(lastingDirectory(), 'token') };
    writeFileSync(authToken.file, 'a-token-that-is-long-enough');
    const counter = { initialState: () => ({ count: 0 }), apply: (state: { count: number }) => ++state.count };
    const node = await startNode({ id: 1, address, peers: [address], directory: null, authToken, logger, ...counter });
    t.after(() => node.shutdown());
    const client = new ConsensusClient({ endpoints: [address], authToken });
    t.after(() => client.close());
    assert.equal(await duringShortage(() => client.propose(null)), 1);
    const network = new HttpNetwork({ authToken });
    await network.open(Object({ identity: () => ({ clusterName: 'zlayer' }) }));
    const handshake = withoutDescriptors(() => network.handshake(address, { signal: t.signal }));
    await assert.rejects(handshake, { code: 'UNREACHABLE', message: /too many open files; raise the limit/ });
    // A failure at the first call is not permanent.
    const late = new ConsensusClient({ endpoints: [address], authToken: { file: authToken.file } });
    t.after(() => late.close());
    renameSync(authToken.file, `${authToken.file}-moved`);
    await assert.rejects(late.propose(null), { code: 'CONFIG' });
    renameSync(`${authToken.file}-moved`, authToken.file);
    assert.equal(await late.propose(null), 2);
  });

  test('the first request for the dashboard is answered', async (t) => {
    const node = await start(t, temporaryDirectory(t));
    const server = createServer(operationsService(node)).listen(0, '127.0.0.1');
    t.after(() => server.close());
    await once(server, 'listening');
    const socket = connect(Object(server.address()).port, '127.0.0.1');
    await Promise.all([once(socket, 'connect'), once(server, 'connection')]);
    const [response] = await duringShortage(() => {
      socket.write('GET /raft/ui HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
      return once(socket, 'data');
    }).finally(() => socket.destroy());
    assert.match(String(response), /^HTTP\/1.1 200/);
  });

  test('a node stops after storageTimeoutMs, and names the cause', async (t) => {
    const node = await start(t, temporaryDirectory(t), { storageTimeoutMs: 3000 });
    const release = await exhaustDescriptors();
    await Promise.allSettled([node.propose(LARGE), once(node.signal, 'abort')]).finally(release);
    await assert.rejects(node.propose(''), { code: 'FATAL', message: /EMFILE/ });
  });
});

test('ENOMEM is retried for a read, but not for a write or a sync', async (t) => {
  const directory = temporaryDirectory(t);
  const handle = await open(devNull);
  await handle.close();
  const outOfMemory = () => Promise.reject(Object.assign(new Error('ENOMEM'), { code: 'ENOMEM' }));
  const file = await systemFileSystem.openForWriting(join(directory, 'file'));
  await file.write(0, Uint8Array.of(7));
  for (const method of ['read', 'write', 'datasync', 'sync']) {
    t.mock.method(Object.getPrototypeOf(handle), method, outOfMemory, { times: 1 });
  }
  assert.deepEqual(await file.read(0, 1), Uint8Array.of(7));
  await assert.rejects(file.write(0, Uint8Array.of(8)), { code: 'ENOMEM' });
  await assert.rejects(file.sync(), { code: 'ENOMEM' });
  await assert.rejects(systemFileSystem.syncDirectory(directory), { code: 'ENOMEM' });
  await file.close();
});
