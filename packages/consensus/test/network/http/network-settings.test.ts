import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { resolveNetworkOptions, resolveServiceOptions } from '../../../src/network/http/options.ts';
import { raftService } from '../../../src/network/http/raft-service.ts';

describe('timeouts and sizes of the HTTP network', () => {
  test('come from the options, then from the node, then from the defaults', () => {
    assert.equal(resolveNetworkOptions({}, { rpcTimeoutMs: 111 }).rpcTimeoutMs, 111);
    assert.equal(resolveNetworkOptions({ rpcTimeoutMs: 5 }, { rpcTimeoutMs: 111 }).rpcTimeoutMs, 5);
    assert.equal(resolveNetworkOptions({}).rpcTimeoutMs, 5000);
  });

  test("must fit the node's largest entry, on both sides", () => {
    const limits = { maxFrameBytes: 1_000_000 };
    for (const field of ['maxRequestBytes', 'maxPayloadBytes'] as const) {
      const rule = new RegExp(`maxFrameBytes.*must be at least 10002\\d\\d, since the node's ${field} is 1000000`);
      const settings = { rpcTimeoutMs: 111, maxRequestBytes: 1, maxPayloadBytes: 1, [field]: 1_000_000 };
      assert.throws(() => resolveNetworkOptions(limits, settings), rule);
      assert.throws(() => raftService({ inbound: null, settings }, limits), rule);
      resolveNetworkOptions({ maxFrameBytes: 1_001_000 }, settings);
    }
  });
});

test('accepts an observer without a prototype, such as a module namespace', () => {
  const counted: string[] = [];
  const observer = Object.assign(Object.create(null), { count: (name: string) => counted.push(name), record: () => 0 });
  resolveServiceOptions({}, { inbound: null, observer }).observer.count('seen', 1);
  assert.deepEqual(counted, ['seen']);
});
