import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseInput } from '../src/query-input.ts';

const dateOf = (text: string): unknown => parseInput(JSON.stringify({ $Date: text }));

test('a date is accepted in its usual spellings, but only with its zone', () => {
  for (const text of [
    '2026-11-23T14:42:00.000Z',
    '2026-11-23T14:42:00+00:00',
    '2026-11-23T14:42Z',
    '2026-11-23 15:42:00.000000+01',
    '2026-11-23 09:42:00 -0500',
    '2026-11-23 14:42:00 UTC',
  ]) {
    assert.deepEqual(dateOf(text), new Date('2026-11-23T14:42:00Z'), text);
  }
  assert.deepEqual(dateOf('+010000-01-01T00:00:00.000Z'), new Date('+010000-01-01T00:00:00Z'));
  for (const text of ['', '2026-11-23', '2026-11-23T14:42:00', '2026-02-30T00:00:00Z', '01/02/2026']) {
    assert.throws(() => dateOf(text), /a time with its zone/, text);
  }
});
