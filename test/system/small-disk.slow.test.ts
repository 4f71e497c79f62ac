import assert from 'node:assert/strict';
import { test } from 'node:test';
import { canMount } from '../../packages/consensus/test/adapters/storage/durable/run-log-process.ts';
import { NODE_COMMAND, NodeProcess } from '../support/node-process.ts';

const skip = !canMount() && 'needs permission to mount file systems';

test('no copy of a state fills a small disk, and no command hides that its output did', { skip }, async (t) => {
  // The patches of a mutant must reach the scenarios.
  const imports = process.execArgv.filter((flag) => flag.startsWith('--import='));
  const child = new NodeProcess(t, ['--test-reporter=spec', new URL('small-disk-scenarios.ts', import.meta.url)], {
    command: ['unshare', '--map-root-user', '--mount', ...NODE_COMMAND, ...imports],
    env: { NODE_TEST_CONTEXT: undefined },
  });
  assert.deepEqual(await child.exit, [0, null], child.stdout + child.stderr);
});
