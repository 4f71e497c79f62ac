import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { test } from 'node:test';
import { runCommand } from '../../../cli/test/fake-terminal.ts';
import { inspectStorage } from '../../src/offline/inspect.ts';
import { compareStorages } from '../../src/offline/recover-quorum.ts';
import { compact, contentOf, receiveSnapshot, Workspace, write } from './durable-cluster.ts';

/** What survivors of one cluster may hold: copies of one node, made as it went on. */
async function survivors(workspace: Workspace): Promise<Record<'short' | 'long' | 'damaged', string>> {
  const [short, long, damaged] = [workspace.at('short'), workspace.at('long'), workspace.at('damaged')];
  const directory = workspace.directory(1);
  await workspace.stop(await workspace.single(5));
  await cp(directory, short, { recursive: true });
  for (const copy of [long, damaged]) {
    const running = await workspace.start(1);
    await running.node.wait(5000).state('leader');
    await write(running.node, 5);
    if (copy === damaged) {
      await compact(running.node);
    }
    await workspace.stop(running);
    await cp(directory, copy, { recursive: true });
  }
  // Killed while it installed a snapshot: its log ends long before.
  await receiveSnapshot({ from: directory, to: short });
  await workspace.removeSnapshots(damaged);
  return { short, long, damaged };
}

test('the survivor to recover is the one that reaches furthest, by its log or by a snapshot that it received', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { short, long, damaged } = await survivors(workspace);
  const before = await contentOf(short);
  const { storages, best } = await compareStorages({ directories: [long, short, damaged] });
  assert.equal(best?.directory, short);
  const [ofLong, ofShort, ofDamaged] = storages;
  assert.ok(ofLong !== undefined && ofShort !== undefined);
  assert.ok(ofShort.lastLogId.index < ofLong.lastLogId.index && ofLong.end.index < ofShort.end.index);
  assert.match(ofDamaged?.problem ?? '', /is corrupt .*purged from the log, but no intact snapshot/);
  assert.deepEqual(await contentOf(short), before);
  const { log } = await inspectStorage({ directory: short });
  assert.deepEqual([log.lastLogId, log.end], [ofShort.lastLogId, ofShort.end]);
});

test('the command names it, with what to do next, and leaves out damaged stores', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { short, long, damaged } = await survivors(workspace);
  const run = (...directories: string[]) => runCommand(['compare', ...directories]);
  const sound = await run(long, short);
  assert.equal(sound.code, 0);
  assert.ok(sound.output.includes(`recover-quorum ${short} --node-id 1 --dry-run`), sound.output);
  const withDamage = await run(damaged, long);
  assert.equal(withDamage.code, 2);
  assert.match(withDamage.output, /Excluded .*damaged, although it may have newer data: .*\n\nRecover node 1/s);
  assert.equal((await run(long)).code, 64);
});

test('nodes of different clusters are not compared', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [first, second] = [await workspace.start(1), await workspace.start(2)];
  for (const running of [first, second]) {
    await running.node.bootstrap();
    await workspace.stop(running);
  }
  const comparison = compareStorages({ directories: [workspace.directory(1), workspace.directory(2)] });
  await assert.rejects(comparison, { code: 'IDENTITY', message: /nodes of one cluster/ });
});
