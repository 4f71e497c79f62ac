import assert from 'node:assert/strict';
import { dirname } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { newPath } from '../support/replica.ts';

/** Resolves with the exit code and the output. */
async function run(
  t: TestContext,
  what: 'node' | 'thread' | 'logger' | 'nothing',
  then: 'close' | 'read' | 'metrics' | 'nothing',
) {
  const peers = await freeAddresses(1);
  const options = JSON.stringify({ id: 1, address: peers[0], peers, directory: dirname(newPath(t)) });
  const child = new NodeProcess(t, [new URL('failing-process.ts', import.meta.url), options, what, then]);
  const [exitCode] = await child.exit;
  return [exitCode, child.stdout];
}

describe('a process whose node runs in a worker thread', () => {
  test('exits with 0 after closing the database', async (t) => {
    assert.deepEqual(await run(t, 'nothing', 'close'), [0, '']);
  });

  test('exits with 1 if the node had failed before it was closed', async (t) => {
    assert.deepEqual(await run(t, 'node', 'close'), [1, '']);
  });

  test('is not kept alive by a failed node, whose calls reject with FATAL', async (t) => {
    assert.deepEqual(await run(t, 'node', 'read'), [1, 'FATAL\n']);
  });

  test('finds the cause of the failure in the metrics', async (t) => {
    assert.deepEqual(await run(t, 'node', 'metrics'), [1, 'FATAL\n']);
  });

  test('keeps running if its logger throws', async (t) => {
    assert.deepEqual(await run(t, 'logger', 'close'), [0, '']);
  });

  test('exits with 1 if the worker crashes', async (t) => {
    assert.deepEqual(await run(t, 'thread', 'nothing'), [1, '']);
  });
});
