import assert from 'node:assert/strict';
import { test } from 'node:test';
import fc from 'fast-check';
import { ChangeLayer } from '../../src/state/change-layer.ts';
import { mergedRows } from '../../src/state/merged-rows.ts';
import { RemovedRuns } from '../../src/state/removed-runs.ts';
import type { RowRange } from '../../src/state/state-key.ts';

function makeKit() {
  const [layer, runs, asked] = [new ChangeLayer(), new RemovedRuns(), [] as RowRange[]];
  const set = (key: string, isThere: boolean): void => {
    const value = isThere ? new Uint8Array(1) : null;
    runs.onChanges([[key, value]]);
    layer.set(key, value);
  };
  const sources = (range: RowRange) => {
    asked.push(range);
    return layer.sources(range);
  };
  return { layer, asked, set, rows: (range: RowRange) => [...runs.rows(range, sources)] };
}

test('a queue does not pass again what it has given out, at either end', () => {
  const { set, rows, asked } = makeKit();
  for (const key of 'bcdefgh') {
    set(key, key === 'e');
  }
  for (const isReverse of [false, false, true, true]) {
    rows({ from: 'a', to: 'z', isReverse });
  }
  assert.deepEqual(
    asked.map(({ from, to }) => from + to),
    ['az', 'dz', 'az', 'af'],
  );
});

test('ranges show the same rows as without it, whatever is put and removed between them', () => {
  const range = fc.record({ from: fc.constantFrom(...'abc'), to: fc.constantFrom(...'deg'), isReverse: fc.boolean() });
  const steps = fc.array(fc.tuple(fc.constantFrom(...'abcdef'), fc.boolean(), range), { minLength: 60 });
  const property = fc.property(steps, (drawn) => {
    const { layer, set, rows } = makeKit();
    for (const [key, isThere, looked] of drawn) {
      set(key, isThere);
      assert.deepEqual(rows(looked), [...mergedRows(layer.sources(looked), looked.isReverse)]);
    }
  });
  fc.assert(property);
});
