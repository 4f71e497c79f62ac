import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { TestCluster } from '../../packages/testing/src/cluster/test-cluster.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const DEADLINE_MS = 60_000;

const page = readRepositoryFile('docs/guide/testing.md');
const run = promisify(execFile);

describe('docs/guide/testing.md', () => {
  test('shows a cluster test that passes', async () => {
    const code = findCodeBlocks(page).find((block) => block.code.includes('startTestCluster'))?.code ?? '';
    const { stdout } = await run(
      process.execPath,
      ['--conditions=zlayer-source', '--input-type=module-typescript', '--eval', code],
      // Run inside the repository, where the package name resolves.
      { cwd: ROOT, timeout: DEADLINE_MS, env: { ...process.env, NODE_TEST_CONTEXT: undefined } },
    );
    assert.match(stdout, /^[^\w]*pass 1$/m);
  });

  test('lists every call of a test cluster', () => {
    const listed = [...page.matchAll(/^\| (`.+?`) \| /gm)].flatMap(([, calls = '']) => calls.match(/\w+(?=\()/g) ?? []);
    // `setClockOffset` and `wallMs` are for the simulator. They are marked as internal, and the published types omit them.
    const unlisted = ['constructor', 'ids', 'setClockOffset', 'wallMs'];
    const known = Object.getOwnPropertyNames(TestCluster.prototype).filter((name) => !unlisted.includes(name));
    assert.deepEqual([...new Set(listed)].toSorted(), known.toSorted());
  });
});
