/** `npm run mutants -- --draw`, on a small package of its own. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { after, test } from 'node:test';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { patchSource } from '../install-patches.ts';
import { draw } from '../random/draw.ts';

const SOURCE = `export function clamp(value: number, max: number): number {
  if (Number.isNaN(value)) {
    return max;
  }
  return Math.min(value, max);
}

export function countUpTo(end: number): number {
  let count = 0;
  while (count !== end) {
    count += 1;
  }
  return count;
}
`;

const TEST = `import assert from 'node:assert';
import test from 'node:test';
import { clamp, countUpTo } from '../src/numbers.ts';
test('clamps', () => assert.equal(clamp(1, 5), 1));
test('counts', () => assert.equal(countUpTo(2), 2));
`;

// Only files in the repository can be mutated, and Node.js strips no types below node_modules.
const ROOT = join(import.meta.dirname, '../../..');
mkdirSync(join(ROOT, '.traces'), { recursive: true });
const folder = relative(ROOT, mkdtempSync(join(ROOT, '.traces', 'mutants-')));
after(() => rmSync(join(ROOT, folder), { recursive: true }));
for (const [path, text] of Object.entries({ 'src/numbers.ts': SOURCE, 'test/numbers.test.ts': TEST })) {
  mkdirSync(join(ROOT, folder, path, '..'));
  writeFileSync(join(ROOT, folder, path), text);
}

test('catches the mutants that fail or hang a test, and lists the one that no test reaches', () => {
  const args = [...SOURCE_FLAGS, 'tools/mutants/main.ts', '--draw', '10', '--json', `${folder}/src`];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: ROOT, encoding: 'utf8' });
  assert.equal(status, 2, stderr);
  assert.match(stderr, /^numbers-5-\w+ .*numbers.test.ts: clamps$/m);
  assert.match(stderr, /^numbers-11-\w+ .*no result within 20 s$/m);
  assert.match(stderr, /^numbers-2-\w+ +NOT CAUGHT by 0 of the 0 files that reach it$/m);
  assert.match(stderr, /3 of 4 mutants are caught\n {2}survived: \S+numbers.ts:2 \(delete-guard\)\n$/);
  const [{ patches }] = JSON.parse(stdout);
  const file = `${folder}/src/numbers.ts`;
  assert.doesNotMatch(patchSource(file, readFileSync(join(ROOT, file), 'utf8'), patches), /isNaN/);
});

test('a larger count extends the draw of a seed, and another seed gives another draw', () => {
  const namesOf = (seed: number, count: number): string[] =>
    draw({ seed, count, paths: ['packages/consensus/src/core/quorum.ts'] }).map(({ name }) => name);
  const three = namesOf(1, 3);
  assert.deepEqual(namesOf(1, 2), three.slice(0, 2));
  assert.notDeepEqual(namesOf(2, 3), three);
});
