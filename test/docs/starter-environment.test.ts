import assert from 'node:assert/strict';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { test } from 'node:test';
import { readSettings } from '../../examples/starter/environment.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test('the starter trims its variables, and treats an empty one as unset', (t) => {
  const original = process.env;
  t.after(() => {
    process.env = original;
  });
  const read = (variables: Record<string, string>) => {
    process.env = variables;
    return readSettings();
  };
  const clean = { NAME: 'seats-0', ADDRESS: 'a:1', PEERS: 'a:1,b:1', DATA: '/data', TOKENS: '/tokens' };
  const typed = Object.entries(clean).map(([name, value]) => [name, ` ${value.replace(',', ', ')}\r`]);
  assert.deepEqual(
    read({ ...Object.fromEntries(typed), PORT: '', TLS: '\r', CLUSTER_STATE: '', CLUSTER_NAME: ' ' }),
    read(clean),
  );
  assert.deepEqual(read({ ...clean, CLUSTER_NAME: 'copy\r' }).node.config, { clusterName: 'copy' });
  assert.throws(() => read({ ...clean, DATA: '' }), /DATA/);
  assert.throws(() => read({ ...clean, CLUSTER_STATE: 'NEW' }), /CLUSTER_STATE/);
});

test('local nodes share a random token, which only its owner can read', (t) => {
  const { argv, env } = process;
  const cwd = process.cwd();
  t.after(() => {
    process.chdir(cwd);
    Object.assign(process, { argv, env });
  });
  const tokenOf = (argument: string): string => {
    Object.assign(process, { argv: ['node', 'server.ts', argument], env: {} });
    assert.deepEqual(readSettings().node.authToken, { file: 'token.key' });
    return readFileSync('token.key', 'utf8');
  };
  process.chdir(temporaryDirectory());
  const token = tokenOf('1');
  assert.match(token, /^[\da-f]{64}$/);
  assert.equal(tokenOf('dev'), token);
  assert.deepEqual(readdirSync('.'), ['token.key']);
  assert.equal(statSync('token.key').mode & 0o777, 0o600);
  process.chdir(temporaryDirectory());
  assert.notEqual(tokenOf('dev'), token);
});
