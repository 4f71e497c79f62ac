import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

const PACKAGES = join(import.meta.dirname, '../../..');

// `Raft.runtime` is the only way to the components that needs no import, so the check of the layers cannot see it.
test('the sources of other packages use handleOf, never the runtime of a node', () => {
  const files = globSync('*/src/**/*.ts', { cwd: PACKAGES }).filter((file) => !/^consensus[\\/]/.test(file));
  assert.ok(files.length > 100);
  const usesRuntime = /\.runtime\b|\bruntime\b[^=;\n]*\} = /;
  assert.deepEqual(
    files.filter((file) => usesRuntime.test(readFileSync(join(PACKAGES, file), 'utf8'))),
    [],
  );
});
