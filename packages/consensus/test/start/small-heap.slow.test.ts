/** A state in memory does not end a process or a worker with a heap of 96 MiB. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

async function run(t: TestContext, way: string, flags = ['--max-old-space-size=96']) {
  const program = [new URL('./small-heap.ts', import.meta.url), way, temporaryDirectory()] as const;
  return await new NodeProcess(t, [...program], { command: [...NODE_COMMAND, ...flags] }).nextMessage();
}

test('parts of strings that fill the heap are refused, and can be deleted', async (t) => {
  const { count, code, message } = await run(t, 'previews');
  assert.deepEqual([code, count > 500], ['NO_SPACE', true]);
  assert.match(message, /three quarters of the heap; restart/);
});

test('a program whose cache takes 70 % of the heap is not refused, whatever garbage its writes leave', async (t) => {
  assert.equal((await run(t, 'cache')).code, undefined);
});

test('a program that has raised maxStateBytes may fill more than three quarters of the heap', async (t) => {
  assert.equal((await run(t, 'raised')).code, undefined);
});

test('the quota of a worker follows its resourceLimits', async (t) => {
  const { count, message, limitBytes } = await run(t, 'worker', []);
  assert.deepEqual([limitBytes, count > 400], [96 * 2 ** 20, true]);
  assert.match(message, /more than 22369621 bytes/);
});
