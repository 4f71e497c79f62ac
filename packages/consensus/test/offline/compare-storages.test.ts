import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { test } from 'node:test';
import { runCli } from '../../src/cli/run-cli.ts';
import { compareStorages } from '../../src/offline/compare-storages.ts';
import { inspectStorage } from '../../src/offline/inspect-storage.ts';
import { fakeTerminal } from '../cli/fake-terminal.ts';
import { compact, contentOf, Ground, receiveSnapshot, write } from './durable-cluster.ts';

/** What survivors of one cluster may hold: copies of one node, made as it went on. */
async function survivors(ground: Ground): Promise<Record<'short' | 'long' | 'damaged', string>> {
  const [short, long, damaged] = [ground.at('short'), ground.at('long'), ground.at('damaged')];
  const directory = ground.directory(1);
  await ground.stop(await ground.single(5));
  await cp(directory, short, { recursive: true });
  for (const copy of [long, damaged]) {
    const running = await ground.start(1);
    await running.node.wait(5000).state('leader');
    await write(running.node, 5);
    if (copy === damaged) {
      await compact(running.node);
    }
    await ground.stop(running);
    await cp(directory, copy, { recursive: true });
  }
  // Killed while it installed a snapshot: its log ends long before.
  await receiveSnapshot({ from: directory, to: short });
  await ground.removeSnapshots(damaged);
  return { short, long, damaged };
}

test('the survivor to recover is the one that reaches furthest, by its log or by a snapshot that it received', async (t) => {
  const ground = await Ground.prepare(t);
  const { short, long, damaged } = await survivors(ground);
  const before = await contentOf(short);
  const { storages, best } = await compareStorages({ directories: [long, short, damaged] });
  assert.equal(best?.directory, short);
  const [ofLong, ofShort, ofDamaged] = storages;
  assert.ok(ofLong !== undefined && ofShort !== undefined);
  assert.ok(ofShort.lastLogId.index < ofLong.lastLogId.index && ofLong.end.index < ofShort.end.index);
  assert.match(ofDamaged?.problem ?? '', /is damaged .*purged, but in no sound snapshot/);
  assert.deepEqual(await contentOf(short), before);
  const { log } = await inspectStorage({ directory: short });
  assert.deepEqual([log.lastLogId, log.end], [ofShort.lastLogId, ofShort.end]);
});

test('the command names it, with what to do next, and leaves out damaged stores', async (t) => {
  const ground = await Ground.prepare(t);
  const { short, long, damaged } = await survivors(ground);
  const run = async (...directories: string[]): Promise<{ readonly code: number; readonly output: string }> => {
    const terminal = fakeTerminal({});
    const code = await runCli(['compare', ...directories], { terminal, signal: new AbortController().signal });
    return { code, output: terminal.output() + terminal.errors() };
  };
  const sound = await run(long, short);
  assert.equal(sound.code, 0);
  assert.ok(sound.output.includes(`recover-quorum ${short} --node-id 1 --dry-run`), sound.output);
  const withDamage = await run(damaged, long);
  assert.equal(withDamage.code, 2);
  assert.match(withDamage.output, /Left out, though it may hold more:\n- .*damaged: .*\n\nTake node 1/s);
  assert.equal((await run(long)).code, 64);
});

test('nodes of different clusters are not compared', async (t) => {
  const ground = await Ground.prepare(t);
  const [first, second] = [await ground.start(1), await ground.start(2)];
  for (const running of [first, second]) {
    await running.node.bootstrap();
    await ground.stop(running);
  }
  const comparison = compareStorages({ directories: [ground.directory(1), ground.directory(2)] });
  await assert.rejects(comparison, { code: 'IDENTITY', message: /nodes of one cluster/ });
});
