/** Runs the test of each recipe, and checks that its page shows the tested file. examples.slow.test.ts compiles both. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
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

for (const path of GUIDES.map((name) => `docs/guide/${name}.md`)) {
  describe(path, async () => {
    const shown = findCodeBlocks(readRepositoryFile(path)).map(({ code }) => code);
    const file = `examples/recipes/${fileNameOf(shown[0] ?? '')}`;
    test(`shows ${file}`, () => assert.deepEqual(shown, [readRepositoryFile(file)]));
    await import(`../../${file.replace(/\.ts$/, '.test.ts')}`);
  });
}
