import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { SOURCE_FLAGS } from '../../test/support/source-flags.ts';

function explore(...args: readonly string[]): { status: number | null; stdout: string; stderr: string } {
  return spawnSync(process.execPath, [...SOURCE_FLAGS, join(import.meta.dirname, 'main.ts'), ...args], {
    encoding: 'utf8',
  });
}

for (const [situation, mutant, property] of [
  ['read', 'heartbeat-rejection-echoes-epoch', 'linearizable reads'],
  ['transfer', 'lease-kept-after-transfer', 'lease reads'],
  ['stable', 'vote-without-log-check', 'leader completeness'],
  ['slow-disks', 'vote-reply-before-persist', 'election safety'],
  ['slow-disks', 'append-ack-before-persist', 'durable commits'],
] as const) {
  test(`prints the steps with which ${mutant} violates ${property}`, () => {
    const { status, stdout, stderr } = explore(situation, '--mutant', mutant);
    assert.equal(status, 2, stdout + stderr);
    assert.match(stdout, new RegExp(`^ +1\\. node \\d: .*^Error: ${property}: `, 'ms'));
  });
}

test('rejects an unknown situation before it searches', () => {
  const { status, stdout, stderr } = explore('stable', 'unknown');
  assert.deepEqual([status, stdout], [1, '']);
  assert.match(stderr, /unknown situation 'unknown'; choose from stable/);
});
