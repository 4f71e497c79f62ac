/** `skipEntry`, mostly with real processes that a request stops. */
import assert from 'node:assert/strict';
import { readdir, rename, rm, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { readChecksum } from '../../src/adapters/storage/snapshots/checksum-file.ts';
import { FileLogStore } from '../../src/adapters/storage/wal/file-log-store.ts';
import { systemFileSystem } from '../../src/adapters/system/system-file-system.ts';
import { appBuilder } from '../../src/app/index.ts';
import { storeName } from '../../src/base/storage/store-identity.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import type { LogIndex } from '../../src/core/ids.ts';
import { startNode } from '../../src/index.ts';
import { inspectStorage, recoverQuorum } from '../../src/offline/index.ts';
import { RecordingLogger } from '../support/fake-ports.ts';
import { contentOf, startOnDisk, Workspace } from './durable-cluster.ts';

const PROGRAM = new URL('./stopping-node.ts', import.meta.url);

/** Starts a node, and writes once through a client that also knows the address of a stopped node. */
async function startService(t: TestContext, kind = 'memory') {
  const [directory, endpoints] = [temporaryDirectory(), await freeAddresses(2)];
  const launch = () => new NodeProcess(t, ['--max-old-space-size=96', PROGRAM, directory, endpoints[0] ?? '', kind]);
  const start = async () => {
    const child = launch();
    await child.whenPrinted(/^ready/m);
    return child;
  };
  const node = await start();
  const client = new ConsensusClient<string, number>({ endpoints });
  t.after(() => client.close());
  await client.propose('good');
  const { identity, log } = await inspectStorage({ directory, openStateReader });
  const checksumFile = {
    fileSystem: systemFileSystem,
    directory: join(directory, 'snapshots'),
    owner: storeName(identity),
  };
  const checksumIndex = async () => (await readChecksum(checksumFile))?.at.index;
  const goodIndex = log.lastLogId.index;
  await until(async () => (await checksumIndex()) === goodIndex);
  const skip = async (skipEntry: LogIndex, bumpIndex?: number) =>
    (await recoverQuorum({ directory, nodeId: 1, skipEntry, bumpIndex, openStateReader })).plan.skipped ??
    assert.fail();
  return { directory, node, client, goodIndex, checksumIndex, launch, start, skip };
}

async function whenStopped(child: NodeProcess): Promise<void> {
  const [, request] = await child.whenPrinted(/stopping at (\w+)/);
  await (request === 'loop' ? child.kill() : child.exit);
}

for (const kind of ['memory', 'lmdb']) {
  for (const [request, cause] of [
    ['throw', 'a fatal throw'],
    ['loop', 'an endless loop'],
    ['allocate', 'a lack of memory'],
  ] as const) {
    test(`${kind}: skips a request after ${cause} and a failed restart, and keeps the checksum`, async (t) => {
      const { node, client, goodIndex, checksumIndex, launch, start, skip } = await startService(t, kind);
      node.send(['good', request, 'good']);
      await whenStopped(node);
      await whenStopped(launch());
      await skip(goodIndex + 2);
      assert.equal(await checksumIndex(), goodIndex);
      await start();
      assert.equal(await client.propose('good'), 4);
    });
  }
}

test('refuses an applied request after SIGKILL, when only the saved checksum reaches it', async (t) => {
  const { directory, node, goodIndex, skip } = await startService(t);
  await node.kill();
  const before = await contentOf(directory);
  await assert.rejects(skip(goodIndex), { name: 'RangeError', message: /the saved checksum reaches/ });
  assert.deepEqual(await contentOf(directory), before);
});

test('refuses a request that only the state on disk reaches', async (t) => {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.directory(1);
  const { node } = await startOnDisk(workspace, 1, directory);
  await node.bootstrap();
  const skipEntry = (await node.clientWrite({ key: 'wrong', value: 1 })).logId.index;
  await node.shutdown();
  await workspace.removeSnapshots(directory);
  await assert.rejects(
    recoverQuorum({ directory, nodeId: 1, skipEntry, openStateReader }),
    /the state on disk reaches/,
  );
});

test('refuses a request that the snapshot reaches, also if that is corrupt', async (t) => {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.directory(1);
  const { node } = await workspace.single(1);
  const options = { directory, nodeId: 1, skipEntry: node.metrics().lastApplied.index };
  await node.shutdown();
  await assert.rejects(recoverQuorum(options), /the newest snapshot reaches/);
  await truncate((await inspectStorage({ directory })).snapshots[0]?.path ?? '', 10);
  await assert.rejects(recoverQuorum(options), /cannot tell whether entry/);
});

for (const bumpIndex of [undefined, 0]) {
  test(`a running client follows seven skips and a failed start, with bumpIndex ${bumpIndex}`, async (t) => {
    const { node, client, goodIndex, launch, start, skip } = await startService(t);
    node.send(new Array(7).fill('throw'));
    await whenStopped(node);
    for (let count = 1; count < 7; count++) {
      await skip(goodIndex + count, bumpIndex);
    }
    await whenStopped(launch());
    await skip(goodIndex + 7, bumpIndex);
    await start();
    assert.equal(await client.propose('good'), 2);
  });
}

test('a second attempt keeps the original data too, and a client of the first reports its refusal', async (t) => {
  const { directory, node, client, goodIndex, start, skip } = await startService(t);
  node.send(['throw']);
  await whenStopped(node);
  const original = await contentOf(directory);
  const first = (await skip(goodIndex + 1)).originalDirectory;
  const recovered = await start();
  await client.propose('good');
  await recovered.kill();
  for (const name of await readdir(first)) {
    await rm(join(directory, name), { recursive: true });
    await rename(join(first, name), join(directory, name));
  }
  assert.deepEqual(await contentOf((await skip(goodIndex + 1)).originalDirectory), original);
  await start();
  await assert.rejects(client.propose('good', { timeoutMs: 3000 }), {
    code: 'PEER_REFUSED',
    message: /restart the client/,
  });
});

/** Appends the entry at `index` to the log of a stopped node again, as a retry would. Returns the new index. */
async function appendCopy(directory: string, index: LogIndex): Promise<LogIndex> {
  const { identity, log } = await inspectStorage({ directory });
  const store = new FileLogStore({ directory: join(directory, 'log') });
  await store.open({ ...identity, newInstanceId: identity.instanceId });
  const [entry = assert.fail('the entry is missing')] = await store.read(index, index + 1, 1);
  const logId = { term: log.lastLogId.term, index: log.lastLogId.index + 1 };
  await store.append([{ ...entry, logId }]);
  await store.close();
  return logId.index;
}

describe('the skip of a typed command', () => {
  const { command, effect, define } = appBuilder(() => ({ names: new Set<string>() }));
  const notify = effect({ run: async () => undefined });
  const app = define({
    effects: { notify },
    commands: {
      add: command({ run: ({ names }, name: string) => void names.add(name) }),
      clear: command({
        run({ names }, _input: undefined, { emit }) {
          names.clear();
          emit(notify, undefined);
        },
      }),
    },
  });

  test('discards its retry, and the node starts with a warning although the log has the outcome of its effect', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const directory = temporaryDirectory();
    const logger = new RecordingLogger();
    const start = () =>
      startNode({ id: 1, address, peers: [address], directory, app, logger, config: REAL_TIME_CONFIG });
    const node = await start();
    t.after(() => node.shutdown());
    await node.commands.add('before');
    const skipEntry = node.metrics().lastApplied.index + 1;
    // The second call is appended before the first is applied, so it is in the log as a whole command.
    const clear = () => node.commands.clear(undefined, { idempotencyKey: 'once' });
    await Promise.all([clear(), node.commands.add('after'), clear()]);
    await until(async () => (await node.effects.list()).length === 0);
    await node.shutdown();
    // This removes the evidence that the request was applied.
    await rm(join(directory, 'snapshots'), { recursive: true });

    const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry });
    assert.deepEqual(plan.skipped?.retryIndexes, [skipEntry + 2]);
    const recovered = await start();
    const names = await recovered.read((state) => [...state.names]).finally(() => recovered.shutdown());
    assert.deepEqual(names, ['before', 'after']);
    assert.match(logger.lines.map(({ message }) => message).join('\n'), /accepting a replay that differs/);
  });
});

test("keeps later requests of a plain apply, whose field `idempotency` is the application's own", async (t) => {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.directory(1);
  const { node } = await workspace.single(1);
  const own = { idempotency: { key: 'order', retentionMs: '0' } };
  await node.propose({ key: 'wrong', value: 1, ...own });
  const skipEntry = node.metrics().lastApplied.index;
  await node.propose({ key: 'after', value: 1, ...own });
  await node.shutdown();
  // This removes the evidence that the request was applied.
  await rm(join(directory, 'snapshots'), { recursive: true });
  await recoverQuorum({ directory, nodeId: 1, skipEntry });
  assert.deepEqual([...(await workspace.start(1)).state().keys()], ['k', 'after']);
});

test('refuses the registration of a session, and discards the retries of a request in it', async (t) => {
  const workspace = await Workspace.prepare(t);
  const directory = workspace.directory(1);
  const running = await workspace.single(1);
  const { node } = running;
  await node.session().propose({ key: 'wrong', value: 1 });
  const { index } = node.metrics().lastApplied;
  await node.propose({ key: 'after', value: 1 });
  await node.shutdown();
  // This removes the evidence that the request was applied.
  await rm(join(directory, 'snapshots'), { recursive: true });
  const retryIndex = await appendCopy(directory, index);
  await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: index - 1 }), /the type 'registration'/);
  const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry: index });
  assert.deepEqual(plan.skipped?.retryIndexes, [retryIndex]);
  assert.deepEqual([...(await workspace.start(1)).state().keys()], ['k', 'after']);
});
