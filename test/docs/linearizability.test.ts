import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { DEFAULT_CHECK_LIMITS } from '../../packages/testing/src/linearizability/index.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const DEADLINE_MS = 60_000;

const page = readRepositoryFile('docs/guide/linearizability.md');
const blocks = findCodeBlocks(page);
const run = promisify(execFile);

describe('docs/guide/linearizability.md', () => {
  test('shows the actual output of its programs', async () => {
    const programs = blocks.filter(({ language }) => language === 'ts');
    assert.equal(programs.length, 2);
    for (const program of programs) {
      const output = blocks[blocks.indexOf(program) + 1];
      assert.equal(output?.language, 'text');
      const [address = ''] = await freeAddresses(1);
      const code = program.code.replaceAll('127.0.0.1:9000', address);
      const { stdout } = await run(
        process.execPath,
        ['--conditions=zlayer-source', '--input-type=module-typescript', '--eval', code],
        // Run inside the repository, where the package name resolves.
        { cwd: ROOT, timeout: DEADLINE_MS },
      );
      assert.equal(stdout, output.code);
    }
  });

  test('lists every limit', () => {
    const [, table = ''] = page.split('\n## Limits and performance\n');
    const listed = [...table.matchAll(/^\| `(\w+)` \|/gm)].flatMap(([, name]) => name ?? []);
    assert.deepEqual(listed.slice(0, Object.keys(DEFAULT_CHECK_LIMITS).length), Object.keys(DEFAULT_CHECK_LIMITS));
  });
});
