import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatRow, formatTable } from '../../shared/table.ts';

test('sizes columns to their widest cell, and right-aligns all but the first', () => {
  assert.equal(
    formatTable([
      ['name', 'ms'],
      ['a', '1'],
      ['long name', '12345'],
    ]),
    'name          ms\na              1\nlong name  12345',
  );
});

test('does not truncate a long cell in a fixed-width row, and trims trailing spaces', () => {
  assert.equal(formatRow(['much too long', '1', ''], [4, 3, 5]), 'much too long    1');
});
