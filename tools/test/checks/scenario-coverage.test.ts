import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { compareCoverage, findScenarioIds } from '../../checks/lint/scenario-coverage.ts';

describe('findScenarioIds', () => {
  test('finds IDs in the strings and templates of a test file, but not in comments', () => {
    const text = "// E-01\ntest('rejects (E-02, E-03)', f);\ntest(`size $" + '{n} R-04`, f);\n/* C-05 */';
    assert.deepEqual([...findScenarioIds('test/core/a.test.ts', text)], ['E-02', 'E-03', 'R-04']);
  });

  test('finds IDs anywhere in a script', () => {
    assert.deepEqual([...findScenarioIds('test/scripts/a.txt', '# R-01 probe\nstart 1\n')], ['R-01']);
  });

  test('ignores longer numbers and unknown prefixes', () => {
    assert.deepEqual([...findScenarioIds('test/a.test.ts', "test('E-123 H-01 UTF-16 XE-01', f);")], []);
  });
});

describe('compareCoverage', () => {
  const scenarios = new Map([
    ['E-01', 'First.'],
    ['E-02', 'Second.'],
  ]);

  test('accepts an exact list of open scenarios', () => {
    const mentions = new Map([['E-01', ['a.test.ts']]]);
    const open = [{ id: 'E-02', why: 'not yet written' }];
    assert.deepEqual(compareCoverage({ scenarios, open, mentions }), { uncoveredIds: ['E-02'], problems: [] });
  });

  test('reports a scenario that has no test and is not listed as open, with its description', () => {
    const { problems } = compareCoverage({ scenarios, open: [], mentions: new Map([['E-01', ['a.test.ts']]]) });
    assert.deepEqual(problems, ['E-02 has no test and is not listed as open: Second.']);
  });

  test('reports a scenario without a description', () => {
    const mentions = new Map([['E-01', ['a.test.ts']]]);
    const { problems } = compareCoverage({ scenarios: new Map([['E-01', '']]), open: [], mentions });
    assert.deepEqual(problems, ['E-01 has no description']);
  });

  test('reports an open scenario that has a test', () => {
    const mentions = new Map([
      ['E-01', ['a.test.ts']],
      ['E-02', ['a.test.ts', 'b.test.ts']],
    ]);
    const { problems } = compareCoverage({ scenarios, open: [{ id: 'E-02', why: 'later' }], mentions });
    assert.deepEqual(problems, [
      'E-02 is listed as open but has a test in a.test.ts, b.test.ts; remove it from open.json',
    ]);
  });

  test('reports an ID that is not in the catalog', () => {
    const mentions = new Map([['E-99', ['a.test.ts']]]);
    const { problems } = compareCoverage({ scenarios: new Map(), open: [{ id: 'E-98', why: 'later' }], mentions });
    assert.deepEqual(problems, [
      'E-99 is mentioned in a.test.ts but is not in the catalog',
      'E-98 is listed as open, but is not in the catalog or has no reason',
    ]);
  });

  test('reports an open scenario without a reason, and a duplicate', () => {
    const open = [
      { id: 'E-01', why: ' ' },
      { id: 'E-01', why: 'later' },
    ];
    const { problems } = compareCoverage({ scenarios: new Map([['E-01', 'First.']]), open, mentions: new Map() });
    assert.deepEqual(problems, [
      'E-01 is listed as open, but is not in the catalog or has no reason',
      'an ID is listed as open twice',
    ]);
  });
});
