import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { TestCluster } from '../../packages/testing/src/cluster/test-cluster.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const DEADLINE_MS = 60_000;

const page = ['docs/guide/testing.md', 'docs/reference/testing.md'].map(readRepositoryFile).join('\n');
const run = promisify(execFile);

describe('the documentation of the test kit', () => {
  // tables.slow.test.ts runs the tests of the guide.
  test('shows a SQLite test that passes', async () => {
    const [address = ''] = await freeAddresses(1);
    const shown = findCodeBlocks(page).find((block) => block.code.includes('openDatabase'))?.code ?? '';
    const cwd = temporaryDirectory();
    symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'));
    writeFileSync(join(cwd, 'shown.mts'), shown.replace('127.0.0.1:9100', address));
    const options = { cwd, timeout: DEADLINE_MS, env: { ...process.env, NODE_TEST_CONTEXT: undefined } };
    const { stdout } = await run(process.execPath, ['--conditions=zlayer-source', 'shown.mts'], options);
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
