import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readRepositoryFile } from '../docs/markdown.ts';
import { PLATFORMS_PAGE, withTable } from './setups.ts';

test(`${PLATFORMS_PAGE} lists the current setups; if not, run npm run compat`, () => {
  const page = readRepositoryFile(PLATFORMS_PAGE);
  assert.match(page, /^\| setup \| versions \|/m);
  assert.equal(page, withTable(page));
});
