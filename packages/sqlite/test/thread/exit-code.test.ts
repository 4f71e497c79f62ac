import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { dirname } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { newPath } from '../support/replica.ts';

/** Resolves with the exit code and the output. */
async function run(
  t: TestContext,
  what: 'node' | 'thread' | 'logger' | 'nothing',
  then: 'close' | 'read' | 'metrics' | 'nothing',
) {
  const peers = await freeAddresses(1);
  const options = JSON.stringify({ id: 1, address: peers[0], peers, directory: dirname(newPath(t)) });
  const child = fork(new URL('failing-process.ts', import.meta.url), [options, what, then], { silent: true });
  t.after(() => child.kill());
  assert.ok(child.stdout);
  const [[exitCode], output] = await Promise.all([once(child, 'exit'), text(child.stdout)]);
  return [exitCode, output];
}

describe('a process whose node has a thread of its own', () => {
  test('ends with 0 after it has closed the database', async (t) => {
    assert.deepEqual(await run(t, 'nothing', 'close'), [0, '']);
  });

  test('ends with 1 if the node had stopped for good before', async (t) => {
    assert.deepEqual(await run(t, 'node', 'close'), [1, '']);
  });

  test('is not kept alive by a node that stopped for good, which still says so', async (t) => {
    assert.deepEqual(await run(t, 'node', 'read'), [1, 'FATAL\n']);
  });

  test('finds in the metrics why the node has stopped', async (t) => {
    assert.deepEqual(await run(t, 'node', 'metrics'), [1, 'FATAL\n']);
  });

  test('goes on although its logger throws', async (t) => {
    assert.deepEqual(await run(t, 'logger', 'close'), [0, '']);
  });

  test('ends with 1 when the thread has failed', async (t) => {
    assert.deepEqual(await run(t, 'thread', 'nothing'), [1, '']);
  });
});
