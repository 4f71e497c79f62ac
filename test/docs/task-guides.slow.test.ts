/** Runs the test of each recipe, and checks that its page shows the tested file. examples.slow.test.ts compiles both. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fileNameOf, findCodeBlocks, readRepositoryFile } from './markdown.ts';

const GUIDES = ['leader-election', 'cron', 'rate-limiter', 'idempotent-http-api', 'authorization', 'outbox'];

for (const path of GUIDES.map((name) => `docs/guide/${name}.md`)) {
  describe(path, async () => {
    const shown = findCodeBlocks(readRepositoryFile(path)).map(({ code }) => code);
    const file = `examples/recipes/${fileNameOf(shown[0] ?? '')}`;
    test(`shows ${file}`, () => assert.deepEqual(shown, [readRepositoryFile(file)]));
    await import(`../../${file.replace(/\.ts$/, '.test.ts')}`);
  });
}

describe('docs/reference/timers-and-effects.md', async () => {
  test('shows examples/recipes/workers.ts', () => {
    const shown = findCodeBlocks(readRepositoryFile('docs/reference/timers-and-effects.md'));
    const workers = shown.find(({ code }) => fileNameOf(code) === 'workers.ts');
    assert.equal(workers?.code, readRepositoryFile('examples/recipes/workers.ts'));
  });
  await import('../../examples/recipes/workers.test.ts');
});

describe('examples/recipes/jobs.ts', async () => {
  await import('../../examples/recipes/jobs.test.ts');
});
