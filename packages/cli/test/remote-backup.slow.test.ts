/** `backup`, against real nodes. */
import assert from 'node:assert/strict';
import { globSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { describe, type TestContext, test } from 'node:test';
import timers from 'node:timers';
import { startNode } from 'zlayer-consensus';
import { backUpNode } from 'zlayer-consensus/offline';
import { receiveBackup, systemFileSystem } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { BACKUP_IDLE_MS, BACKUP_TRANSFERS_MAX } from '../../consensus/src/operations/send-backup.ts';
import { closeServer, listen } from '../../consensus/test/adapters/network/http/http-fixture.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { LmdbStateMachine } from '../../lmdb/src/index.ts';
import { openDatabase } from '../../sqlite/src/index.ts';
import { AUTH_TOKEN, app, startAppCluster } from './app-cluster.ts';
import { runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

const MIB = 2 ** 20;

/** Starts a node whose state exceeds the buffers of a connection, and is large enough for a progress bar. */
async function startLarge(t: TestContext) {
  const cluster = await startAppCluster(t, 1, { isDurable: true });
  for (let i = 0; i < 40; i++) {
    await cluster.leader.commands.put([`${i}`, new Uint8Array(MIB)]);
  }
  return cluster;
}

/** Requests a backup, and reads none of it. */
function beginTransfer(address: string, token: string = AUTH_TOKEN): Promise<IncomingMessage> {
  const options = { method: 'POST', agent: false, headers: { authorization: `Bearer ${token}` } };
  return new Promise((resolve, reject) => {
    request(`http://${address}/raft/actions/backup`, options, resolve).on('error', reject).end();
  });
}

/** Starts a server with the status of a node, and returns the options that reach it. */
async function mockNode(t: TestContext, status: object, onBackup: (response: ServerResponse) => void) {
  const server = createServer(({ url }, response) =>
    url === '/raft/status' ? response.end(JSON.stringify(status)) : onBackup(response),
  );
  t.after(() => closeServer(server));
  return ['--url', await listen(server)];
}

/** Returns the options of a single node with a directory, and those with which the command line reaches it. */
async function singleNode(name: string, root: string) {
  const [address = ''] = await freeAddresses(1);
  writeFileSync(join(root, 'token'), AUTH_TOKEN);
  return {
    options: { id: 1, address, peers: [address], directory: join(root, name), authToken: AUTH_TOKEN, logger: SILENT },
    connection: ['--url', address, '--token-file', join(root, 'token')],
  };
}

async function restore(file: string, { directory, address }: { directory: string; address: string }): Promise<void> {
  assert.equal((await runCommand(['restore', file, '--to', directory, '--id', '1', '--address', address])).code, 0);
}

describe('backup', () => {
  test('has the newest write on a follower, equals that of backUpNode, and can be restored', async (t) => {
    const { leader, followers, as, root, folder } = await startAppCluster(t, 3, { isDurable: true });
    const follower = followers[0] ?? assert.fail();
    const [file, local] = [join(folder, 'remote'), join(folder, 'local')];
    await follower.raft.trigger().snapshot();
    const read = t.mock.method(follower, 'ensureLinearizable');
    await leader.commands.put(['a', 'newest']);
    const { code, output } = await runCommand(['backup', '--to', file, '--json', ...as('operator', follower)]);
    assert.deepEqual([code, JSON.parse(output).header.source.nodeId, read.mock.callCount()], [0, follower.nodeId, 1]);
    await backUpNode(follower, { file: local });
    assert.deepEqual(readFileSync(file), readFileSync(local));
    assert.match(JSON.stringify(follower.raft.runtime.registry.history), /operator at 127.0.0.1 requested backup/);

    await Promise.all([leader, ...followers].map((node) => node.shutdown()));
    const { options } = await singleNode('restored', root);
    await restore(file, options);
    const restored = await startNode({ ...options, app });
    t.after(() => restored.shutdown());
    assert.equal(await restored.queries.get('a'), 'newest');
  });

  test('covers a state in LMDB, and names the command for SQLite', async (t) => {
    const root = temporaryDirectory();
    const start = async ({ options }: Awaited<ReturnType<typeof singleNode>>) => {
      const stateMachine = new LmdbStateMachine({
        directory: join(options.directory, 'state'),
        apply: (transaction, value: number) => void transaction.table<string, number>('rows').put('a', value),
      });
      const node = await startNode({ ...options, stateMachine });
      t.after(() => node.shutdown());
      node.onQuery((transaction, key: string) => transaction.table<string, number>('rows').get(key));
      return node;
    };
    const [first, second] = [await singleNode('first', root), await singleNode('second', root)];
    const source = await start(first);
    await source.propose(7);
    assert.equal((await runCommand(['backup', '--to', join(root, 'backup'), ...first.connection])).code, 0);
    await source.shutdown();
    await restore(join(root, 'backup'), second.options);
    await start(second);
    assert.equal((await runCommand(['query', '--raw', '"a"', ...second.connection])).output, '7\n');

    const sqlite = await singleNode('sqlite', root);
    const database = await openDatabase(sqlite.options);
    t.after(() => database.close());
    const refused = await runCommand(['backup', '--to', join(root, 'refused'), ...sqlite.connection]);
    assert.match(refused.errors, /zlayer-sqlite backup/);
    assert.match((await runCommand(['query', 'a', ...sqlite.connection])).errors, /zlayer-sqlite sql/);
  });

  test('needs the role admin and the consent of authorize', async (t) => {
    const { as, folder } = await startAppCluster(t, 1);
    const backup = ['backup', '--to', join(folder, 'backup')];
    assert.match((await runCommand([...backup, ...as('writer')])).errors, /the call needs admin/);
    assert.match((await runCommand([...backup, ...as('deployer')])).errors, /authorize hook denied/);
    assert.deepEqual(readdirSync(folder), []);
  });

  test('keeps a series, and adds nothing to it without a quorum; --force copies the state anyway', async (t) => {
    const { leader, followers, as, folder } = await startAppCluster(t, 2);
    const old = 'backup-20200101T000000Z';
    const series = ['backup', '--into', folder, '--keep', '1', '--json', ...as('operator')];
    writeFileSync(join(folder, old), 'old');
    const { file, removed } = JSON.parse((await runCommand(series)).output);
    assert.deepEqual(removed, [old]);
    await systemFileSystem.rename(file, join(folder, old));
    await followers[0]?.raft.shutdown();
    const read = leader.ensureLinearizable.bind(leader);
    t.mock.method(leader, 'ensureLinearizable', () => read({ timeoutMs: 100 }));
    assert.deepEqual([(await runCommand(series)).code, readdirSync(folder)], [1, [old]]);
    assert.equal((await runCommand(['backup', '--force', '--to', join(folder, 'forced'), ...as('operator')])).code, 0);
  });

  test('refuses a node whose state differs', async (t) => {
    const { leader, as, folder } = await startAppCluster(t, 1);
    leader.raft.runtime.health.state('STATE_DIVERGED', 'its state differs');
    const { errors } = await runCommand(['backup', '--to', join(folder, 'backup'), ...as('operator')]);
    assert.match(errors, /not ready: its state differs \(--force/);
  });

  test('refuses a removed node', async (t) => {
    const { leader, followers, as, folder } = await startAppCluster(t, 3);
    const removed = followers[0] ?? assert.fail();
    await leader.removeMember(removed.nodeId);
    await until(() => !removed.health().ready);
    const { code, errors } = await runCommand(['backup', '--to', join(folder, 'backup'), ...as('operator', removed)]);
    assert.deepEqual([code, /is not ready/.test(errors), readdirSync(folder)], [1, true, []]);
  });

  test("leaves no file if the node's snapshot is damaged", async (t) => {
    const { leader, as, root, folder } = await startAppCluster(t, 1, { isDurable: true });
    await leader.commands.put(['a', 'x'.repeat(1000)]);
    await leader.raft.trigger().snapshot();
    const [path = ''] = globSync(join(root, 'node-1', 'snapshots', '*.snapshot'));
    writeFileSync(path, readFileSync(path, 'latin1').replace('xxxx', 'xyxx'), 'latin1');
    const { code, errors } = await runCommand(['backup', '--to', join(folder, 'backup'), ...as('operator')]);
    assert.deepEqual([code, readdirSync(folder)], [1, []], errors);
  });

  test('leaves no file after a broken connection, corruption or a full disk, and replaces none', async (t) => {
    const { leader, folder } = await startAppCluster(t, 1);
    const bytes = await buffer(await beginTransfer(leader.address));
    const file = join(folder, 'backup');
    const run = async (send: (response: ServerResponse) => void, sizeBytes = bytes.byteLength) => {
      const connection = await mockNode(t, {}, (response) =>
        send(response.writeHead(200, { 'content-length': sizeBytes })),
      );
      const { code, errors } = await runCommand(['backup', '--to', file, ...connection]);
      return `${code} [${readdirSync(folder)}] ${errors}`;
    };
    const breakOff = (response: ServerResponse) => response.write(bytes.subarray(0, -1), () => response.destroy());
    assert.match(await run(breakOff), /^1 \[\] .*the transfer broke off/);
    const damaged = bytes.map((byte, at) => (at === bytes.byteLength - 30 ? ~byte : byte));
    assert.match(await run((response) => response.end(damaged)), /^2 \[\] .*checksum/);
    assert.match(await run((response) => response.write(bytes), 2 ** 52), /^1 \[\] .*free up disk space/);
    const createMeanwhile = (response: ServerResponse): void => {
      writeFileSync(file, 'precious');
      response.end(bytes);
    };
    assert.match(await run(createMeanwhile), /^1 \[backup\] .*already exists/);
    await assert.rejects(receiveBackup({ file, download: () => assert.fail() }), /already exists/);
    assert.equal(readFileSync(file, 'utf8'), 'precious');
  });

  test('leaves no file after a signal, and removes what a killed attempt has left', async (t) => {
    const { as, folder } = await startAppCluster(t, 1);
    const backup = ['backup', '--to', join(folder, 'backup')];
    const interrupt = async (signal: NodeJS.Signals): Promise<number | null> => {
      const connection = await mockNode(t, {}, (response) => {
        response.writeHead(200, { 'content-length': 33 * MIB }).write('begin');
      });
      const outcome = await runProgram([...backup, ...connection], (child) => {
        let errors = '';
        child.stderr.on('data', (chunk) => {
          const hadProgress = errors.includes('receive [');
          errors += chunk;
          if (!hadProgress && errors.includes('receive [')) {
            child.kill(signal);
          }
        });
      });
      return outcome.code;
    };
    assert.deepEqual(await Promise.all([interrupt('SIGHUP'), interrupt('SIGINT')]), [129, 130]);
    assert.deepEqual(readdirSync(folder), []);
    await interrupt('SIGKILL');
    const [partial = ''] = readdirSync(folder);
    assert.match(partial, /^backup\..*\.partial$/);
    writeFileSync(join(folder, `other-${partial}`), '');
    assert.equal((await runCommand([...backup, ...as('operator')])).code, 0);
    assert.deepEqual(readdirSync(folder), ['backup', `other-${partial}`]);
  });

  test('status shows the cluster version', async (t) => {
    const { as } = await startAppCluster(t, 1);
    const status = JSON.parse((await runCommand(['status', '--json', ...as('monitor')])).output);
    assert.equal(status.clusterVersion, 7);
    assert.match((await runCommand(['status', ...as('monitor')])).output, /^cluster version 7$/m);
  });
});

describe('a node that sends a backup', () => {
  test('waits for slow readers while it goes on, limits their number, and drops idle ones', async (t) => {
    const { leader, root, folder, as } = await startLarge(t);
    const snapshots = (): string[] =>
      readdirSync(join(root, 'node-1', 'snapshots')).filter((name) => name.endsWith('.snapshot'));
    const setTimer = t.mock.method(timers, 'setTimeout');
    syncBuiltinESMExports();
    t.after(() => {
      setTimer.mock.restore();
      syncBuiltinESMExports();
    });
    const transfers = await Promise.all(
      Array.from({ length: BACKUP_TRANSFERS_MAX }, () => beginTransfer(leader.address)),
    );
    const backup = ['backup', '--to', join(folder, 'backup'), ...as('operator')];
    assert.match((await runCommand(backup)).errors, /is already sending 4 backups/);
    await leader.commands.put(['later', 1]);
    await leader.raft.trigger().snapshot();
    assert.equal(snapshots().length, 2);

    const [slow = assert.fail(), closed, ...idle] = transfers;
    const file = join(folder, 'slow');
    await receiveBackup({ file, download: (store) => store(slow, Number(slow.headers['content-length'])) });
    closed?.destroy();
    await until(() => {
      for (const { arguments: timer } of setTimer.mock.calls.filter((call) => call.arguments[1] === BACKUP_IDLE_MS)) {
        timer[0]();
      }
      return snapshots().length === 1;
    });
    await Promise.all(idle.map((response) => assert.rejects(buffer(response), { code: 'ECONNRESET' })));
    const { code, errors } = await runCommand(backup, { input: '' });
    assert.deepEqual([code, /receive \[.*verify \[/s.test(errors)], [0, true]);
  });

  test('ends the transfer when the credential is withdrawn, and when it shuts down', async (t) => {
    const { leader, tokenFile } = await startLarge(t);
    const token = readFileSync(tokenFile('operator'), 'utf8');
    const [withdrawn, other] = [await beginTransfer(leader.address, token), await beginTransfer(leader.address)];
    writeFileSync(tokenFile('operator'), 'another-long-secret-of-the-operator');
    const headers = { authorization: `Bearer ${token}` };
    await until(async () => (await fetch(`http://${leader.address}/raft/status`, { headers })).status === 401);
    await assert.rejects(buffer(withdrawn), { code: 'ECONNRESET' });
    await leader.shutdown();
    await assert.rejects(buffer(other), { code: 'ECONNRESET' });
  });
});
