import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readSettings } from '../../examples/starter/environment.ts';

test('the starter trims its variables, and treats an empty one as unset', (t) => {
  const original = process.env;
  t.after(() => {
    process.env = original;
  });
  const read = (variables: Record<string, string>): unknown => {
    process.env = variables;
    return readSettings();
  };
  const clean = { NAME: 'seats-0', ADDRESS: 'a:1', PEERS: 'a:1,b:1', DATA: '/data', TOKENS: '/tokens' };
  const typed = Object.entries(clean).map(([name, value]) => [name, ` ${value.replace(',', ', ')}\r`]);
  assert.deepEqual(read({ ...Object.fromEntries(typed), PORT: '', TLS: '\r', CLUSTER_STATE: '' }), read(clean));
  assert.throws(() => read({ ...clean, DATA: '' }), /DATA/);
  assert.throws(() => read({ ...clean, CLUSTER_STATE: 'NEW' }), /CLUSTER_STATE/);
});
