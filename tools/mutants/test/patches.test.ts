/** Tests that every mutant's patches match the sources, and that the sources contain no hooks for mutants. */

import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { checkQuorumLeft, parseSchedule } from '../../simulator/schedule/check-schedule.ts';
import { MUTANTS } from '../all-mutants.ts';
import { PatchError, patchSource } from '../install-patches.ts';
import type { AnyMutant } from '../mutant.ts';
import { readPins, updatePins } from '../pinned-seeds.ts';

const ROOT = join(import.meta.dirname, '../../..');

function readSource(file: string): string {
  return readFileSync(join(ROOT, file), 'utf8');
}

describe('a patch', () => {
  const patch = { file: 'a.ts', search: 'x + 1', replace: '$& + 2' };

  test('replaces its text literally, and only in its own file', () => {
    assert.equal(patchSource('a.ts', 'y = x + 1;', [patch]), 'y = $& + 2;');
    assert.equal(patchSource('b.ts', 'y = x + 1;', [patch]), 'y = x + 1;');
  });

  test('must match exactly once', () => {
    assert.throws(() => patchSource('a.ts', 'y = x - 1;', [patch]), PatchError);
    assert.throws(() => patchSource('a.ts', 'y = x + 1; z = x + 1;', [patch]), /exactly once, but contains it 2 times/);
  });

  test('is applied to the result of earlier patches', () => {
    const next = { file: 'a.ts', search: '+ 2', replace: '+ 3' };
    assert.equal(patchSource('a.ts', 'y = x + 1;', [patch, next]), 'y = $& + 3;');
  });
});

describe('the mutants', () => {
  for (const { name, patches } of MUTANTS) {
    test(`${name} matches the current sources`, () => {
      for (const file of new Set(patches.map((patch) => patch.file))) {
        const source = readSource(file);
        assert.notEqual(patchSource(file, source, patches), source);
      }
    });
  }

  test('have a unique name, a description and an origin, and name no missing test file', () => {
    assert.equal(new Set(MUTANTS.map(({ name }) => name)).size, MUTANTS.length);
    const isIncomplete = (mutant: AnyMutant): boolean =>
      mutant.bug === '' || mutant.origin === '' || ('test' in mutant && !existsSync(join(ROOT, mutant.test)));
    assert.deepEqual(
      MUTANTS.filter(isIncomplete).map(({ name }) => name),
      [],
    );
  });

  test('include all that CI names', () => {
    const names = /^mutants=\(([^)]+)\)/m.exec(readSource('.ci/run'))?.[1]?.trim().split(/\s+/) ?? ['none'];
    assert.deepEqual(
      names.filter((name) => !MUTANTS.some((mutant) => mutant.name === name)),
      [],
    );
  });

  test('have schedules that a cluster can survive', () => {
    const own = MUTANTS.flatMap((mutant) =>
      'test' in mutant || mutant.options?.schedule === undefined ? [] : [mutant.options],
    );
    assert.ok(own.length > 0);
    for (const { schedule = [], nodes = 3 } of own) {
      assert.deepEqual(parseSchedule(structuredClone(schedule)), schedule);
      assert.doesNotThrow(() => checkQuorumLeft(schedule, nodes));
    }
  });

  test('are not mentioned in the library sources', () => {
    const knowing = globSync('packages/consensus/src/**/*', { cwd: ROOT, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name))
      .filter((path) => /mutant/i.test(readFileSync(path, 'utf8')));
    assert.deepEqual(knowing, []);
  });
});

test('a run replaces stale pins, adds new ones, and removes those of deleted mutants', () => {
  const file = join(temporaryDirectory(), 'pins.json');
  writeFileSync(file, JSON.stringify({ stale: 1, skipped: 2, deleted: 3 }));
  const names = ['stale', 'skipped', 'added', 'missed'];
  const caught = new Map(Object.entries({ stale: 7, added: 8 }));
  assert.equal(updatePins(names, caught, file), true);
  assert.deepEqual(Object.fromEntries(readPins(file)), { added: 8, skipped: 2, stale: 7 });
  assert.equal(updatePins(names, caught, file), false);
});
