/** `inspect --state` on the directories and backups of real nodes. */
import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { Writable } from 'node:stream';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { backUpNode } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { openDurableStorage } from '../../consensus/src/adapters/storage/data-directory.ts';
import { MemStateMachine } from '../../consensus/src/adapters/storage/memory/index.ts';
import { readSnapshotRows } from '../../consensus/src/offline/index.ts';
import { contentOf, startOnDisk, Workspace } from '../../consensus/test/offline/durable-cluster.ts';
import { SILENT } from '../../consensus/test/support/cluster.ts';
import { openDatabase } from '../../sqlite/src/index.ts';
import { runCli } from '../src/run-cli.ts';
import { fakeTerminal, runCommand } from './fake-terminal.ts';

const inspect = (path: string) => runCommand(['inspect', '--state', path]);

test('prints a stopped node and its backup alike, changes no file, and tells of later entries', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [directory, backup] = [workspace.directory(1), workspace.at('backup')];
  const running = await workspace.single(2);
  assert.match((await inspect(directory)).errors, /has no snapshot yet/);
  await backUpNode(running.node, { file: backup });
  const position = JSON.stringify(running.node.metrics().lastApplied);
  const row = '{"path":[{"key":"k"}],"value":2}';
  assert.equal((await inspect(backup)).output, `{"position":${position}}\n${row}\n`);

  await running.node.propose({ key: 'k', value: 3 });
  assert.match((await inspect(directory)).errors, /the last snapshot of a running node.*zlayer-consensus query/);
  await workspace.stop(running);
  const before = await contentOf(directory);
  const { output, errors } = await inspect(directory);
  assert.equal(output, `{"position":${position},"hasLaterEntries":true}\n${row}\n`);
  assert.match(errors, /the state after entry \d+:\d+; the log has later entries/);
  assert.doesNotMatch(errors, /running node/);
  assert.deepEqual(await contentOf(directory), before);

  const bytes = await readFile(backup);
  const at = bytes.readUInt32LE(16) + 10;
  await writeFile(backup, bytes.fill(bytes.readUInt8(at) ^ 1, at, at + 1));
  assert.deepEqual(await inspect(backup).then(({ code, output }) => [code, output]), [2, '']);
});

test('streams a state in LMDB from a stopped node and from its backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [directory, backup] = [workspace.directory(1), workspace.at('backup')];
  const { node } = await startOnDisk(workspace, 1, directory);
  await node.bootstrap();
  await Promise.all(
    Array.from({ length: 3000 }, (_, value) => node.propose({ key: `${value}`.padEnd(200, 'é'), value })),
  );
  await backUpNode(node, { file: backup });
  await node.shutdown();
  const before = await contentOf(directory);
  const { output } = await inspect(directory);
  const rows = output.trim().split('\n').slice(1);
  assert.equal(rows.length, 3000);
  assert.deepEqual(JSON.parse(rows[0] ?? ''), { path: ['values', { key: '0'.padEnd(200, 'é') }], value: 0 });
  assert.equal((await inspect(backup)).output, output);
  assert.deepEqual(await contentOf(directory), before);

  let bufferedMax = 0;
  const stdout = new Writable({
    write(_chunk, _encoding, done) {
      void setImmediate().then(() => {
        bufferedMax = Math.max(bufferedMax, stdout.writableLength);
        done();
      });
    },
  });
  const options = { terminal: { ...fakeTerminal(), stdout }, signal: t.signal };
  assert.equal(await runCli(['inspect', '--state', directory], options), 0);
  assert.ok(bufferedMax < output.length / 3, `${bufferedMax} bytes waited for a slow reader`);
});

test('refuses a custom format, and points to the tools of SQLite', async (t) => {
  const workspace = await Workspace.prepare(t);
  const stateMachine = new MemStateMachine<string[], string, number>({
    initialState: () => [],
    apply: (lines, line) => lines.push(line),
    snapshot: (lines) => [...lines],
    restore: () => assert.fail('nothing is restored'),
  });
  const storage = await openDurableStorage({ directory: workspace.directory(1) });
  const node = await workspace.build(1, { storage, stateMachine });
  await node.bootstrap();
  await node.propose('line');
  await node.shutdown();
  const { code, output, errors } = await inspect(workspace.directory(1));
  assert.deepEqual([code, output], [1, '']);
  assert.match(errors, /only the application can read/);
  for (const [codecId, message] of [
    ['in-place/1', /zlayer-sqlite backup/],
    ['zlayer-sqlite/1', /zlayer-sqlite backup/],
    ['mine/1', /the format 'mine\/1'/],
  ] as const) {
    await assert.rejects(readSnapshotRows({ codecId, chunks: (async function* () {})() }).next(), message);
  }
});

test('neither prints the state nor skips an entry of an SQLite database', async () => {
  const [directory, peers] = [temporaryDirectory(), await freeAddresses(1)];
  await (await openDatabase({ id: 1, address: peers[0] ?? '', peers, directory, logger: SILENT })).close();
  assert.match((await inspect(directory)).errors, /an SQLite database: .*zlayer-sqlite backup/);
  const { errors } = await runCommand(['recover-quorum', directory, '--id', '1', '--skip-entry', '4', '--dry-run']);
  assert.match(errors, /zlayer-sqlite recover/);
});
