import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boundsOf } from '../src/row-selection.ts';

test('the values before the last are a prefix, and the last selects as chosen', () => {
  const fields = ['tenant', 'id'];
  assert.deepEqual(boundsOf(fields, ['', ''], 'from'), {});
  assert.deepEqual(boundsOf(fields, ['t1', '7'], 'equals'), { prefix: { tenant: 't1', id: 7 } });
  assert.deepEqual(boundsOf(fields, ['t1', '7'], 'startsWith'), { prefix: { tenant: 't1' }, startsWith: '7' });
  assert.deepEqual(boundsOf(fields, ['7', ''], 'to'), { to: 7 });
  assert.throws(() => boundsOf(fields, ['', '7'], 'equals'), /sorted by tenant first/);
});

test('only a literal that keeps its spelling is not text', () => {
  const typed = ['"42"', '007', '1e3', '9007199254740993', '[1]', 'null', 'true', '-1.5'];
  const values = typed.map((text) => boundsOf(['a'], [text], 'from').from);
  assert.deepEqual(values, ['42', '007', '1e3', '9007199254740993', '[1]', null, true, -1.5]);
});
