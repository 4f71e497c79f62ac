import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';

const PROGRAM = fileURLToPath(new URL('./support/holder-process.ts', import.meta.url));

test('releases its lock and exits on SIGTERM', async (t) => {
  const addresses = await freeAddresses(3);
  const children = [1, 2, 3].map((id) => new NodeProcess(t, [PROGRAM, `${id}`, ...addresses]));
  const holders = new Map(children.map((child) => [child, child.nextMessage().then(() => child)]));
  const first = await Promise.any(holders.values());
  holders.delete(first);
  assert.deepEqual(await first.kill('SIGTERM'), [null, 'SIGTERM']);
  assert.notEqual(await Promise.any(holders.values()), first);
});
