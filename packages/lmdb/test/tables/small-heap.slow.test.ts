/** No command or query ends a process with a heap of 96 MiB, and those just within the limits pass. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';

function run(t: TestContext, ...cases: string[]) {
  const command = [...NODE_COMMAND, '--max-old-space-size=96', '--expose-gc'];
  return new NodeProcess(t, [new URL('./small-heap.ts', import.meta.url), ...cases], { command }).nextMessage();
}

test('commands that use the whole budget follow each other', async (t) => {
  const outcomes = await run(t, 'short', 'long', 'removals', 'scanning');
  for (const [name, countMin] of Object.entries({
    short: 50_000,
    long: 10_000,
    removals: 180_000,
    scanning: 120_000,
  })) {
    const [refused, allowed, count] = outcomes[name];
    assert.deepEqual(
      [refused, allowed ?? null, count > countMin],
      ['TOO_MANY_CHANGES', null, true],
      `${name}: ${count}`,
    );
  }
});

test('a join needs little memory, and only a query that collects too much fails', async (t) => {
  assert.deepEqual((await run(t, 'reads')).reads, [120e6, 120e6, 'TOO_MANY_ROWS', 600, 2400, true]);
});
