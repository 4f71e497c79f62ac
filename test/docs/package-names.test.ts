/** Our packages are on no public registry, so npm would fetch a stranger's package for one of their names. */
import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { readDocuments, readRepositoryFile } from './markdown.ts';

const sources = globSync(['packages/*/src/**/*.{ts,tsx}', 'examples/*/*.{md,ts}'], {
  cwd: fileURLToPath(new URL('../../', import.meta.url)),
});
const files = [...readDocuments(), ...sources.map((path) => ({ path, text: readRepositoryFile(path) }))];

function findAll(pattern: RegExp): readonly string[] {
  return files.flatMap(({ path, text }) => [...text.matchAll(pattern)].map(([found]) => `${path}: ${found}`));
}

test('no page or message advises running or installing one of our packages by its name', () => {
  assert.deepEqual(findAll(/\b(npx|bunx|dlx|npm exec)\s+(-y |--yes |-- )?zlayer-[\w-]+/g), []);
  assert.deepEqual(
    findAll(/\b(install|npm i|(npm|pnpm|yarn) add)\s+((-\S+|a|both|the package)\s+)*[[`]*zlayer-[\w-]+/gi),
    [],
  );
});

test('no command loses its flags to npx, as it does if one directly follows `--no NAME`', () => {
  assert.deepEqual(findAll(/npx --no zlayer-\w+ -\S+/g), []);
});
