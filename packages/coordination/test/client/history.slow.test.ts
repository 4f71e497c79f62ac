/** The default retention, in a process with a small heap. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';

test('a key that is replaced again and again keeps a bounded history and one lease', async (t) => {
  const program = new URL('../support/replacing-process.ts', import.meta.url);
  const child = new NodeProcess(t, [program], { command: [...NODE_COMMAND, '--max-old-space-size=96'] });
  const { revisions, leases } = await child.nextMessage<{ revisions: number; leases: number }>();
  assert.ok(revisions >= 120 && revisions <= 129, `${revisions} revisions of 1 MiB`);
  assert.equal(leases, 1);
});
