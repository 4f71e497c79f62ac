import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkStatement } from '../../src/sql/check-statement.ts';

test('the check of an ordinary statement does not search the rest of its script for the end of a comment', (t) => {
  const script = "INSERT INTO route VALUES ('/api/*');".repeat(1000);
  const { mock } = t.mock.method(RegExp.prototype, 'exec');
  checkStatement(script);
  mock.restore();
  const readLength = mock.calls.reduce((sum, { result }) => sum + (result?.[0].length ?? 0), 0);
  assert.ok(readLength < 100, `${readLength}`);
});
