import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ConfigError, IdentityError, PeerRefusedError, UnauthenticatedError } from 'zlayer-consensus';
import { memberIdOf } from '../src/member/member-id.ts';
import { formatForOperator, type LogFields } from '../src/member/operator-messages.ts';

test('chooses the hint by the fields of an error, whatever its message says', () => {
  const cases: readonly (readonly [LogFields, RegExp])[] = [
    [{ error: new IdentityError('', 'data-lost') }, /etcdctl member remove/],
    [{ error: new PeerRefusedError('instance', '') }, /etcdctl member remove/],
    [{ error: new IdentityError('', 'cluster-name') }, /same --initial-cluster-token/],
    [{ error: new UnauthenticatedError('') }, /same --initial-cluster-token/],
    [{ error: new ConfigError([{ field: 'address', rule: '' }]) }, /--initial-advertise-peer-urls/],
    [{ waitingFor: [] }, /etcdctl member add/],
    [{ error: new Error('call removeMember(1), or correct authToken') }, /^failed$/],
  ];
  for (const [fields, expected] of cases) {
    assert.match(formatForOperator('failed', fields, {}), expected);
  }
});

test('replaces the ID of a known member with its name', () => {
  assert.equal(formatForOperator(`node ${memberIdOf('a')} stopped`, {}, { name: 'a' }), 'node a stopped');
});

test('keeps the IDs in a command that the operator is to run', () => {
  const id = memberIdOf('n1');
  assert.equal(
    formatForOperator(`node ${id}: run \`x --to ${id}\``, {}, { name: 'n1' }),
    `node n1: run \`x --to ${id}\``,
  );
});
