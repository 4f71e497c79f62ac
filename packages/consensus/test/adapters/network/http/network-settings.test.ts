import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  HTTP_TUNING,
  resolveNetworkOptions,
  resolveServiceOptions,
} from '../../../../src/adapters/network/http/options.ts';
import { raftService } from '../../../../src/adapters/network/http/raft-service.ts';

describe('timeouts of the HTTP network', () => {
  test('come from the options, then from the node, then from the defaults', () => {
    assert.equal(resolveNetworkOptions({}, { rpcTimeoutMs: 111 }).rpcTimeoutMs, 111);
    assert.equal(resolveNetworkOptions({ rpcTimeoutMs: 5 }, { rpcTimeoutMs: 111 }).rpcTimeoutMs, 5);
    assert.equal(resolveNetworkOptions({}).rpcTimeoutMs, 5000);
  });
});

test('rejects tuning parameters, on both sides', () => {
  for (const field of Object.keys(HTTP_TUNING)) {
    const expected = { code: 'CONFIG', message: new RegExp(field) };
    assert.throws(() => resolveNetworkOptions({ [field]: 10_000 }), expected);
    assert.throws(() => raftService({ inbound: null }, { [field]: 10_000 }), expected);
  }
});

test('accepts an observer without a prototype, such as a module namespace', () => {
  const counted: string[] = [];
  const observer = Object.assign(Object.create(null), { count: (name: string) => counted.push(name), record: () => 0 });
  resolveServiceOptions({}, { inbound: null, observer }).observer.count('seen', 1);
  assert.deepEqual(counted, ['seen']);
});
