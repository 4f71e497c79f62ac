/** Saves the files that the task guides show, and runs the tests among them. examples.slow.test.ts compiles them. */
import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { fileNameOf, findCodeBlocks, readRepositoryFile } from './markdown.ts';

const GUIDES = [
  'leader-election',
  'cron',
  'heartbeats',
  'paging',
  'rate-limiter',
  'idempotent-http-api',
  'authorization',
  'outbox',
];

const folder = temporaryDirectory();
symlinkSync(fileURLToPath(new URL('../../node_modules', import.meta.url)), join(folder, 'node_modules'));
writeFileSync(join(folder, 'package.json'), '{ "type": "module" }');

for (const path of GUIDES.map((name) => `docs/guide/${name}.md`)) {
  describe(path, async () => {
    const names = findCodeBlocks(readRepositoryFile(path)).map(({ code, line }) => {
      const name = fileNameOf(code);
      assert.ok(name !== undefined, `the block at line ${line} has no file name, so it would not be run`);
      writeFileSync(join(folder, name), code, { flag: 'wx' });
      return name;
    });
    const testFile = names.find((name) => name.endsWith('.test.ts'));
    assert.ok(testFile !== undefined, 'the guide has no test');
    await import(pathToFileURL(join(folder, testFile)).href);
  });
}
