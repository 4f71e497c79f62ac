import assert from 'node:assert/strict';
import { globSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../test/support/temporary-directory.ts';
import { copyWithoutLocalFiles } from './local-files.ts';

test('a copy of the examples has their sources, and none of the secrets and data of a run', () => {
  const [from, to] = [temporaryDirectory(), temporaryDirectory()];
  const sources = ['app.ts', 'token.ts', 'database.ts'];
  const leftovers = [
    'token.key',
    'token',
    'tokens/peer',
    'node-1.pid',
    'data/node-1/identity',
    'ledger.backup',
    '.env',
  ];
  for (const name of [...sources, ...leftovers]) {
    const path = join(from, 'starter', name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, '');
  }
  copyWithoutLocalFiles(from, to);
  assert.deepEqual(globSync(['**/*', '.*'], { cwd: join(to, 'starter') }).toSorted(), sources.toSorted());
});
