import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readRepositoryFile } from '../docs/markdown.ts';
import { PLATFORMS_PAGE, withTable } from './setups.ts';

test(`${PLATFORMS_PAGE} has every setup of CI, and no outdated row; if not, run npm run compat`, () => {
  const page = readRepositoryFile(PLATFORMS_PAGE);
  const listed = page.split('\n').filter((line) => line.startsWith('|'));
  const current = withTable(page).split('\n');
  assert.deepEqual(
    listed.filter((row) => !current.includes(row)),
    [],
  );
  assert.deepEqual(
    current.filter((row) => row.endsWith('| yes |') && !listed.includes(row)),
    [],
  );
});
