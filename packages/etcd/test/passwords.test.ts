import assert from 'node:assert/strict';
import { test } from 'node:test';
import bcrypt from 'bcrypt';
import { Passwords } from '../src/member/auth/passwords.ts';

const { signal } = new AbortController();
const CHEAPEST_COST = 4;

test('hashes a correct password once for all callers, and a wrong one every time', async (t) => {
  const [hash, changed] = [bcrypt.hashSync('right', CHEAPEST_COST), bcrypt.hashSync('new', CHEAPEST_COST)];
  const { mock } = t.mock.method(bcrypt, 'compare');
  const passwords = new Passwords();
  const logins = ['right', 'right', 'wrong', 'wrong'].map((password) => passwords.matches(password, hash, signal));
  assert.deepEqual(await Promise.all(logins), [true, true, false, false]);
  assert.deepEqual([await passwords.matches('right', hash, signal), mock.callCount()], [true, 3]);
  assert.equal(await passwords.matches('right', changed, signal), false);
  assert.equal(await passwords.matches('right', null, signal), false);
});

test('hashes no password whose caller has gone', async (t) => {
  const { mock } = t.mock.method(bcrypt, 'compare');
  const caller = new AbortController();
  const login = new Passwords().matches('any', null, caller.signal);
  caller.abort();
  await assert.rejects(login, { name: 'AbortError' });
  assert.equal(mock.callCount(), 0);
});

test('hashes the correct password again after a wrong guess, even one that was cancelled', async (t) => {
  const hash = bcrypt.hashSync('right', CHEAPEST_COST);
  const { mock } = t.mock.method(bcrypt, 'compare');
  const passwords = new Passwords();
  await passwords.matches('right', hash, signal);
  await assert.rejects(passwords.matches('wrong', hash, AbortSignal.abort()), { name: 'AbortError' });
  assert.deepEqual([await passwords.matches('right', hash, signal), mock.callCount()], [true, 2]);
});
