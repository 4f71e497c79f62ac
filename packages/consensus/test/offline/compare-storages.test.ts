import assert from 'node:assert/strict';
import { cp, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { runCommand } from '../../../cli/test/fake-terminal.ts';
import { inspectStorage } from '../../src/offline/inspect.ts';
import { compareStorages } from '../../src/offline/recover-quorum.ts';
import { compact, contentOf, receiveSnapshot, Workspace, write } from './durable-cluster.ts';

/** Creates the directories of three survivors, by copying one node's directory at different times. */
async function survivors(workspace: Workspace): Promise<Record<'short' | 'long' | 'corrupt', string>> {
  const [short, long, corrupt] = [workspace.at('short'), workspace.at('long'), workspace.at('corrupt')];
  const directory = workspace.directory(1);
  await workspace.stop(await workspace.single(5));
  await cp(directory, short, { recursive: true });
  for (const copy of [long, corrupt]) {
    const running = await workspace.start(1);
    await running.node.wait().state('leader');
    await write(running.node, 5);
    if (copy === corrupt) {
      await compact(running.node);
    }
    await workspace.stop(running);
    await cp(directory, copy, { recursive: true });
  }
  // The node was killed while it installed a snapshot, so its log ends before that snapshot.
  await receiveSnapshot({ from: directory, to: short });
  await workspace.removeSnapshots(corrupt);
  return { short, long, corrupt };
}

test('chooses the most up-to-date survivor, counting a received snapshot', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { short, long, corrupt } = await survivors(workspace);
  const before = await contentOf(short);
  const { storages, best } = await compareStorages({ directories: [long, short, corrupt] });
  assert.equal(best?.directory, short);
  const [ofLong, ofShort, ofCorrupt] = storages;
  assert.ok(ofLong !== undefined && ofShort !== undefined);
  assert.ok(ofShort.lastLogId.index < ofLong.lastLogId.index && ofLong.end.index < ofShort.end.index);
  assert.match(ofCorrupt?.problem ?? '', /is corrupt .*purged from the log, but no intact snapshot/);
  assert.deepEqual(await contentOf(short), before);
  const { log } = await inspectStorage({ directory: short });
  assert.deepEqual([log.lastLogId, log.end], [ofShort.lastLogId, ofShort.end]);
});

test('the compare command prints the next step, and excludes corrupt directories', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { short, long, corrupt } = await survivors(workspace);
  const run = (...directories: string[]) => runCommand(['compare', ...directories]);
  const intact = await run(long, short);
  assert.equal(intact.code, 0);
  assert.ok(intact.output.includes(`recover-quorum ${short} --id 1 --dry-run`), intact.output);
  const withCorrupt = await run(corrupt, long);
  assert.equal(withCorrupt.code, 2);
  assert.match(withCorrupt.output, /Excluded .*corrupt, although it may have newer data: .*\n\nRecover node 1/s);
  assert.equal((await run(long)).code, 64);
});

test('rejects directories of different clusters', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [first, second] = [await workspace.start(1), await workspace.start(2)];
  for (const running of [first, second]) {
    await running.node.bootstrap();
    await workspace.stop(running);
  }
  const comparison = compareStorages({ directories: [workspace.directory(1), workspace.directory(2)] });
  await assert.rejects(comparison, { code: 'IDENTITY', message: /nodes of one cluster/ });
});

test('prefers a node that is not fenced, but only among equal logs', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { short: newest, long: older } = await survivors(workspace);
  const fenced = workspace.at('fenced');
  await cp(newest, fenced, { recursive: true });
  await writeFile(join(fenced, 'snapshots', 'state-verdict'), 'an unreadable verdict fences the node');
  assert.equal((await compareStorages({ directories: [fenced, newest] })).best?.directory, newest);
  assert.equal((await compareStorages({ directories: [older, fenced] })).best?.directory, fenced);
  assert.match((await runCommand(['compare', older, fenced])).output, /The state of node 1 was fenced/);
});
