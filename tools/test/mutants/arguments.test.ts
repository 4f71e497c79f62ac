/** Tests of the options of `npm run mutants`. */

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { parseMutantArguments } from '../../mutants/mutant-arguments.ts';
import { readMutants } from '../../mutants/mutant-file.ts';
import { seedsFor } from '../../mutants/run-mutants.ts';
import { UsageError } from '../../shared/command.ts';

function assertUsageError(run: () => unknown, message: RegExp): void {
  assert.throws(run, (error) => error instanceof UsageError && message.test(error.message), String(message));
}

describe('the options of npm run mutants', () => {
  test('default to 2000 seeds per mutant and one worker per CPU', () => {
    assert.deepEqual(parseMutantArguments([], 2), {
      only: null,
      seeds: 2000,
      from: 1,
      isReduced: false,
      workers: 2,
      file: null,
      isListing: false,
      isJson: false,
    });
  });

  test('are all parsed', () => {
    const given = '--only a,b --seeds 5 --from 7 --workers 3 --file f --list --json'.split(' ');
    assert.deepEqual(parseMutantArguments(given, 2), {
      only: ['a', 'b'],
      seeds: 5,
      from: 7,
      isReduced: false,
      workers: 3,
      file: 'f',
      isListing: true,
      isJson: true,
    });
    assert.equal(parseMutantArguments(['--reduced'], 2).isReduced, true);
  });

  test('are validated with specific messages', () => {
    const rejected: [string[], RegExp][] = [
      [['--bogus'], /--bogus/],
      [['here'], /too many arguments/],
      [['--seeds', '0'], /--seeds.* '0' is invalid. Expected an integer of at least 1/],
      [['--from', 'x'], /--from.* Expected an integer of at least 0/],
      [['--workers', '1.5'], /--workers.* Expected an integer of at least 1/],
      [['--only', ','], /--only needs the name of a mutant/],
      [['--reduced', '--seeds', '5'], /'--reduced' cannot be used with option '--seeds/],
    ];
    for (const [given, message] of rejected) {
      assertUsageError(() => parseMutantArguments(given, 2), message);
    }
  });
});

describe('the seeds of a mutant', () => {
  test('a full run tries them in order', () => {
    const seeds = seedsFor({ pinned: [9] }, { isReduced: false, from: 5, seeds: 3 });
    assert.deepEqual(seeds, [5, 6, 7]);
  });

  test('a reduced run starts with the pinned seeds and continues with a few hundred others', () => {
    const seeds = seedsFor({ pinned: [2, 700] }, { isReduced: true, from: 1, seeds: 2000 });
    assert.deepEqual(seeds.slice(0, 4), [2, 700, 1, 3]);
    assert.equal(seeds.length, 301);
    assert.equal(new Set(seeds).size, 301);
  });
});

describe('a file of mutants', () => {
  const patches = [{ file: 'src/a.ts', search: 'a', replace: 'b' }];

  test('needs only names and patches', (t) => {
    const read = (value: unknown): unknown => readMutants(writeJson(t.after.bind(t), value));
    assert.deepEqual(read([{ name: 'm', patches }]), [{ name: 'm', patches, bug: '', origin: '', pinned: [] }]);
  });

  test('is validated', (t) => {
    const rejected: [unknown, RegExp][] = [
      [{}, /must hold a list of mutants/],
      [[{ patches }], /item 1 needs a name/],
      [[{ name: 'm', patches: [] }], /item 1 needs patches/],
      [[{ name: 'm', patches: [{ file: 'src/a.ts' }] }], /item 1 needs patches, each with file, search and replace/],
      [[{ name: 'm', patches, pinned: ['x'] }], /pinned must be a list of seeds/],
    ];
    for (const [value, message] of rejected) {
      const path = writeJson(t.after.bind(t), value);
      assertUsageError(() => readMutants(path), message);
    }
    assertUsageError(() => readMutants('/no/such/file'), /cannot read/);
  });
});

function writeJson(after: (clean: () => void) => void, value: unknown): string {
  const directory = mkdtempSync(join(tmpdir(), 'mutants-'));
  after(() => rmSync(directory, { recursive: true }));
  const path = join(directory, 'mutants.json');
  writeFileSync(path, JSON.stringify(value));
  return path;
}
