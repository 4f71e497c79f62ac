import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

const ROOT = join(import.meta.dirname, '../../..');
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');

test('the type check covers every test that asserts something about types', () => {
  const asserting = globSync('{packages/*/test,test}/**/*.test.ts', { cwd: ROOT }).filter((path) =>
    /\/\/ @ts-expect-error|\bsameType</.test(read(path)),
  );
  const checked = read('tsconfig.check.json').match(/(?<=")[\w/.-]+\.test\.ts(?=")/g);
  assert.deepEqual(checked?.toSorted(), asserting.toSorted());
});
