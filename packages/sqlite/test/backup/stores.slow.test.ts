/** The directory and a real S3 server: the contract of `BackupStore`, and a backup that the command line restores. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { type TestContext, test } from 'node:test';
import { skipUnless } from '../../../../test/support/programs.ts';
import { until } from '../../../../test/support/until.ts';
import { s3Store } from '../../src/backup/s3.ts';
import { type BackupStore, resolveStore } from '../../src/backup/store.ts';
import { runCli } from '../../src/cli/run-cli.ts';
import { listBackups } from '../../src/index.ts';
import { newCluster } from '../support/databases.ts';
import { newPath } from '../support/replica.ts';
import { hasSeaweedFs, S3_ENVIRONMENT, withLocation, withServer } from './seaweedfs.ts';
import { BUCKET, clientFor } from './store-option.ts';
import { backingUpTo, idsIn, insert, recoverIds, untilStored } from './support.ts';

async function checkContract(store: BackupStore): Promise<void> {
  const keys = ['a/1/x', 'a/1/y', 'a/2/x', 'a/3/x', 'a/3/y'];
  for (const key of [...keys.toReversed(), 'ab/1']) {
    await store.put(key, Buffer.from(key));
  }
  assert.deepEqual((await Readable.from(store.list('a/')).toArray()).sort(), keys);
  assert.equal(Buffer.from((await store.get('a/2/x')) ?? []).toString(), 'a/2/x');
  await store.delete(['a/1/x', 'a/2/x', 'a/4/missing']);
  assert.deepEqual((await Readable.from(store.list('a/')).toArray()).sort(), ['a/1/y', 'a/3/x', 'a/3/y']);
  assert.deepEqual([await store.get('a/2/x'), await Readable.from(store.list('missing/')).toArray()], [null, []]);
}

async function checkCommands(t: TestContext, store: BackupStore, location: readonly string[]): Promise<void> {
  const run = async (command: string, ...flags: string[]): Promise<string> => {
    const lines: string[] = [];
    const exitCode = await runCli([command, ...location, ...flags], (line) => lines.push(line));
    return `${lines.join('\n')}\nexit ${exitCode}`;
  };
  assert.match(await run('history'), /no backup was found.*exit 1/s);
  const database = await (await newCluster(t, 1, backingUpTo(store)))(1);
  await untilStored(store, 1);
  const position = await insert(database, 1);
  await untilStored(store, await insert(database, 2));
  await database.close();
  assert.match(await run('history'), /^cluster \S+: \S+Z \(position \d+\) to \S+Z \(position \d+\)\nexit 0$/);
  const to = `${newPath(t)}-recovered`;
  assert.match(await run('recover', '--to', to, '--time', '2001-01-01T00:00Z'), /before the oldest backup.*exit 1/s);
  for (const time of ['2999-01-01T00:00', '2999-02-30T00:00Z', '12']) {
    assert.match(await run('recover', '--to', to, '--time', time), /Expected a time with its zone.*exit 64/s);
  }
  assert.match(
    await run('recover', '--to', to, '--position', `${position}`),
    /^snapshot: 1 of 1 .* from cluster \S+ as of \S+Z \(position .*exit 0$/s,
  );
  assert.match(await run('recover', '--to', `${to}-2`, '--time', '2999-01-01T00:00+02:00'), /the end of the backup/);
  assert.deepEqual([idsIn(to), idsIn(`${to}-2`)], [[1], [1, 2]]);
}

test('backs up to a directory', (t) =>
  withLocation(false, async (directory) => {
    await checkContract(resolveStore(directory));
    await checkCommands(t, resolveStore(directory), [directory]);
  }));

test('backs up to S3', { skip: skipUnless(hasSeaweedFs(), 'the conda-forge package seaweedfs') }, (t) =>
  withLocation(true, async (endpoint) => {
    Object.assign(process.env, S3_ENVIRONMENT);
    const client = await clientFor(endpoint);
    t.after(() => client.destroy());
    // Makes every listing take several pages.
    client.middlewareStack.add((next) => (call) => next({ ...call, input: { ...call.input, MaxKeys: 2 } }));
    const store = s3Store(client, { bucket: BUCKET, prefix: '/one/two/' });
    await checkContract(store);
    await checkCommands(t, store, [`s3://${BUCKET}/one/two`, '--endpoint', endpoint]);
  }),
);

/** Flips one bit of an object in the volume file of SeaweedFS that holds it. */
function flipBit(directory: string, object: Uint8Array): void {
  const paths = readdirSync(directory).flatMap((name) => (name.endsWith('.dat') ? join(directory, name) : []));
  const path =
    paths.find((each) => readFileSync(each).includes(Buffer.from(object))) ?? assert.fail('no volume has it');
  const file = openSync(path, 'r+');
  writeSync(file, Uint8Array.of((object[20] ?? 0) ^ 1), 0, 1, readFileSync(path).indexOf(object) + 20);
  closeSync(file);
}

test('after a bit flips on the disk of an S3 server, a restore uses an older snapshot, and the leader marks the damage', {
  skip: skipUnless(hasSeaweedFs(), 'the conda-forge package seaweedfs'),
  timeout: 600_000,
}, async (t) => {
  const directory = `${newPath(t)}-volumes`;
  mkdirSync(directory);
  await withServer(directory, async (endpoint) => {
    const client = await clientFor(endpoint);
    t.after(() => client.destroy());
    const store = s3Store(client, { bucket: BUCKET });
    const keysIn = (prefix: string): Promise<string[]> => Readable.from(store.list(prefix)).toArray();
    const stored: [string, Uint8Array][] = [];
    const put = store.put.bind(store);
    store.put = (key, bytes, ...rest) => put(key, bytes, ...rest).then(() => void stored.push([key, bytes]));
    const open = await newCluster(t, 1, backingUpTo(store, { snapshotIntervalMs: 20 }));
    const database = await open(1);
    await untilStored(store, database.position);
    const ids: number[] = [];
    await until(async () => {
      await untilStored(store, await insert(database, ids.push(ids.length + 1), 200_000));
      return (await keysIn('snapshots/')).length >= 3;
    });
    await database.close();
    const newest = stored.findLast(([key]) => key.startsWith('snapshots/'))?.[0] ?? '';
    const folder = newest.replace('snapshots', 'pages').split('_').slice(0, 2).join('_');
    const [key, bytes] = stored.find(([each]) => each.startsWith(folder)) ?? assert.fail();
    flipBit(directory, bytes);
    await assert.rejects(store.get(key));
    assert.deepEqual(await recoverIds(t, { store }), ids);

    const restarted = await open(1);
    await until(async () => (await keysIn('damaged/')).includes(`damaged/${newest}`));
    await until(() => !restarted.node.health().reasons.some(({ code }) => code === 'BACKUP_FAILS'));
    await restarted.close();
    assert.equal((await listBackups(store)).length, 1);
  });
});

test('a call to an S3 server that does not respond times out', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const client = await clientFor(`http://127.0.0.1:${Object(server.address()).port}`);
  await assert.rejects(s3Store(client, { bucket: BUCKET, timeoutMs: 50 }).get('a'), { code: 'TIMEOUT' });
});

test('s3Store ignores missing keys in a deletion, but no other error of the batch', async (t) => {
  const client = await clientFor('http://127.0.0.1:1');
  const errors = [{ Key: 'missing', Code: 'NoSuchKey' }];
  t.mock.method(client, 'send', async () => ({ Errors: errors }));
  const store = s3Store(client, { bucket: BUCKET });
  await store.delete(['missing']);
  errors.push({ Key: 'locked', Code: 'AccessDenied' });
  await assert.rejects(store.delete(['missing', 'locked']), { message: /cannot delete locked/ });
});
