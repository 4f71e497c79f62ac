import assert from 'node:assert/strict';
import { test } from 'node:test';
import { skipUnless } from './programs.ts';

test('a missing program skips its test by name, but fails it with CI=true', (t) => {
  const { env } = process;
  t.after(() => Object.assign(process, { env }));
  process.env = {};
  assert.equal(skipUnless(false, 'the Debian package nginx'), 'needs the Debian package nginx');
  process.env = { CI: 'true' };
  assert.throws(() => skipUnless(false, 'the Debian package nginx'), /needs the Debian package nginx/);
  assert.equal(skipUnless(true, 'the Debian package nginx'), false);
});
