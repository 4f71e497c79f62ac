import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import {
  BusyError,
  IndeterminateError,
  NotLeaderError,
  PeerRefusedError,
  StorageError,
  TimeoutError,
  UnreachableError,
} from '../../../src/base/errors.ts';
import type { Network, PeerRequest } from '../../../src/base/ports/network.ts';
import { encodeRequest } from '../../../src/codec/rpc/methods.ts';
import { logId, type NodeId } from '../../../src/core/ids.ts';
import { Forwarder } from '../../../src/engine/calls/forwarder.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { FakeConnection, failed, ok } from '../../support/fake-network.ts';
import { basicNode, FakeCluster, watch } from '../../support/fake-node.ts';
import { encodeText } from '../../support/fake-state-machine.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';
import { override } from '../../support/override.ts';

const OPTIONS = { timeoutMs: 1000 };
const PAYLOAD = encodeText('a');
const RESULT = { logId: logId(3, 7), payload: encodeText('done a') };

/** The forwarder of node 1, with connections to nodes 2 and 3. Node 2 leads until a test changes `leaderId`. */
function makeKit() {
  const time = new FakeTime();
  const events = { onMessage: () => undefined, onUnreachable: () => undefined };
  const connections = new Map<NodeId, FakeConnection>(
    [2, 3].map((nodeId) => [
      nodeId,
      new FakeConnection({ nodeId, addr: `n${nodeId}:1`, instanceId: `store-${nodeId}` }, events),
    ]),
  );
  const kit = { time, leaderId: 2 as NodeId | null };
  const hint = () => ({
    nodeId: 1,
    leaderId: kit.leaderId,
    leaderNode: kit.leaderId === null ? null : basicNode(kit.leaderId),
  });
  const forwarder = new Forwarder(
    fakeEnvironment(time, { config: { electionTimeoutMinMs: 1000, heartbeatIntervalMs: 50 } }),
    {
      group: { proposals: { tick: () => undefined }, leaderHint: hint, leaderContactMs: () => time.nowMs() },
      peers: { connection: (id) => connections.get(id) ?? null, retain: () => undefined, release: () => undefined },
    },
  );
  const peer = (nodeId: NodeId): FakeConnection => {
    const found = connections.get(nodeId);
    assert.ok(found !== undefined);
    return found;
  };
  return Object.assign(kit, { forwarder, peer });
}

/** Never responds, and rejects with the signal's reason on abort, as the adapters do. */
function hang(_request: PeerRequest, { signal }: { readonly signal: AbortSignal }): Promise<never> {
  return new Promise((_resolve, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
}

test('returns the result of the leader and releases its timer and abort listener', async () => {
  const { time, forwarder, peer } = makeKit();
  peer(2).onRequest = async () => ok('propose', RESULT);
  const { signal } = new AbortController();
  const proposed = await forwarder.call('propose', { payload: PAYLOAD }, { ...OPTIONS, signal });
  assert.deepEqual(proposed, RESULT);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  assert.deepEqual(peer(2).requests, [encodeRequest('propose', { payload: PAYLOAD }, 1000)]);
  assert.equal(time.timerCount, 0);
});

test('returns the read index of the leader', async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = async () => ok('readIndex', logId(3, 6));
  assert.deepEqual(await forwarder.call('readIndex', {}, OPTIONS), logId(3, 6));
});

test('makes one attempt when the leader rejects with NOT_LEADER', async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = async () => failed(new NotLeaderError(2, null, null));
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), NotLeaderError);
  assert.equal(peer(2).requests.length, 1);
});

test('rejects with NOT_LEADER when no leader is known', async () => {
  const kit = makeKit();
  kit.leaderId = null;
  for (const call of [
    kit.forwarder.call('propose', { payload: PAYLOAD }, OPTIONS),
    kit.forwarder.call('readIndex', {}, OPTIONS),
  ]) {
    await assert.rejects(call, (error) => {
      assert.ok(error instanceof NotLeaderError);
      assert.deepEqual([error.nodeId, error.leaderId, error.retry], [1, null, 'safe']);
      return true;
    });
  }
});

test("preserves the code and details of the leader's errors", async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = async () => failed(new BusyError('maxUncommittedBytes', 'full'));
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), {
    code: 'BUSY',
    limit: 'maxUncommittedBytes',
  });
  peer(2).onRequest = async () => failed(new IndeterminateError('lost', { logId: logId(3, 7) }));
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), {
    code: 'INDETERMINATE',
    logId: logId(3, 7),
  });
});

test('reports a storage failure of the leader as INDETERMINATE for a write and UNREACHABLE for a read', async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = async () => failed(new StorageError('disk'));
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), {
    code: 'INDETERMINATE',
    retry: 'unsafe',
  });
  await assert.rejects(forwarder.call('readIndex', {}, OPTIONS), { code: 'UNREACHABLE', retry: 'safe' });
});

test('rejects with UNREACHABLE when the request was not delivered', async () => {
  const { forwarder } = makeKit();
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), {
    code: 'UNREACHABLE',
    retry: 'safe',
  });
});

test('reports a timeout after sending as INDETERMINATE for a write and TIMEOUT for a read', async () => {
  const { time, forwarder, peer } = makeKit();
  peer(2).onRequest = hang;
  const proposal = watch(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS));
  const read = watch(forwarder.call('readIndex', {}, OPTIONS));
  await time.advance(1000);
  assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof IndeterminateError);
  assert.ok(read.result?.status === 'rejected' && read.result.reason instanceof TimeoutError);
});

test('reports an abort after sending as INDETERMINATE for a write and with the abort reason for a read', async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = hang;
  for (const reason of [new Error('enough'), new TimeoutError('mine', 5), new UnreachableError('x', 'mine')]) {
    const abort = new AbortController();
    const options = { ...OPTIONS, signal: abort.signal };
    const proposal = watch(forwarder.call('propose', { payload: PAYLOAD }, options));
    const read = watch(forwarder.call('readIndex', {}, options));
    abort.abort(reason);
    await settle();
    assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof IndeterminateError);
    assert.equal(proposal.result.reason.cause, reason);
    assert.deepEqual(read.result, { status: 'rejected', reason });
    assert.equal(getEventListeners(abort.signal, 'abort').length, 0);
  }
});

test('ends calls to a hanging former leader one tick after a new leader is known', async () => {
  const kit = makeKit();
  const { forwarder, peer } = kit;
  peer(2).onRequest = hang;
  const proposal = watch(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS));
  const read = watch(forwarder.call('readIndex', {}, OPTIONS));
  kit.leaderId = null;
  forwarder.tick();
  forwarder.tick();
  kit.leaderId = 3;
  forwarder.tick();
  await settle();
  assert.deepEqual([proposal.result, read.result], [null, null], 'the former leader may still respond');
  peer(3).onRequest = hang;
  const next = watch(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS));
  forwarder.tick();
  await settle();
  assert.ok(proposal.result?.status === 'rejected' && read.result?.status === 'rejected');
  const { code, leaderId } = proposal.result.reason as IndeterminateError;
  assert.deepEqual([code, leaderId, (read.result.reason as Error).name], ['INDETERMINATE', 3, 'UnreachableError']);
  assert.equal(next.result, null, 'calls to the current leader keep waiting');
});

test('rejects with TIMEOUT when the deadline passes while connecting', async () => {
  const { time, forwarder, peer } = makeKit();
  peer(2).onRequest = (_request, { signal }) =>
    new Promise((_resolve, reject) =>
      signal.addEventListener('abort', () => reject(new UnreachableError('n2:1', 'still connecting'))),
    );
  const proposal = watch(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS));
  await time.advance(1000);
  assert.ok(proposal.result?.status === 'rejected' && proposal.result.reason instanceof TimeoutError);
});

test('sends nothing when the signal is already aborted', async () => {
  const { time, forwarder, peer } = makeKit();
  const reason = new Error('before');
  await assert.rejects(
    forwarder.call('propose', { payload: PAYLOAD }, { ...OPTIONS, signal: AbortSignal.abort(reason) }),
    reason,
  );
  assert.deepEqual([peer(2).requests, time.timerCount], [[], 0]);
});

test('names the new leader in INDETERMINATE after a leader change', async () => {
  const kit = makeKit();
  kit.peer(2).onRequest = async () => {
    kit.leaderId = 3;
    throw new IndeterminateError('the connection was lost');
  };
  await assert.rejects(kit.forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), {
    code: 'INDETERMINATE',
    leaderId: 3,
  });
});

test('reports an invalid response as INDETERMINATE for a write and UNREACHABLE for a read', async () => {
  const { forwarder, peer } = makeKit();
  peer(2).onRequest = async () => ok('drain', {});
  await assert.rejects(forwarder.call('propose', { payload: PAYLOAD }, OPTIONS), IndeterminateError);
  await assert.rejects(forwarder.call('readIndex', {}, OPTIONS), UnreachableError);
});

test('a write that is aborted just before the tick that notices a new leader has an unknown outcome', async () => {
  const kit = makeKit();
  const controller = new AbortController();
  kit.peer(2).onRequest = hang;
  const call = kit.forwarder.call('propose', { payload: PAYLOAD }, { ...OPTIONS, signal: controller.signal });
  kit.leaderId = 3;
  kit.forwarder.tick();
  // The timer wheel of a host runs several timers in one callback, without microtasks between them.
  controller.abort(new Error('the caller has left'));
  kit.forwarder.tick();
  await assert.rejects(call, IndeterminateError);
});

test('reports the leader as unreachable if another process has its address', async () => {
  const { forwarder, peer } = makeKit();
  for (const reason of ['node', 'instance', 'cluster'] as const) {
    peer(2).onRequest = () => Promise.reject(new PeerRefusedError(reason, 'it was replaced'));
    await assert.rejects(forwarder.call('readIndex', {}, OPTIONS), { code: 'UNREACHABLE', message: /replaced/ });
  }
  peer(2).onRequest = async () => failed(new PeerRefusedError('node', 'the caller is not a member'));
  await assert.rejects(forwarder.call('readIndex', {}, OPTIONS), PeerRefusedError);
});

test('says whether a timeout or an abort has left the outcome of a write unknown', async () => {
  const { time, forwarder, peer } = makeKit();
  peer(2).onRequest = hang;
  const abort = new AbortController();
  const propose = (signal?: AbortSignal) => forwarder.call('propose', { payload: PAYLOAD }, { ...OPTIONS, signal });
  const timedOut = assert.rejects(propose(), /did not respond within 1000 ms/);
  const aborted = assert.rejects(propose(abort.signal), /the caller aborted/);
  abort.abort();
  await Promise.all([aborted, timedOut, time.advance(1000)]);
});

test('leaves no connection to a former leader that was called and then removed', async (t) => {
  const connected = new Set<NodeId>();
  const track = (network: Network): Network =>
    override(network, {
      connect(peer, events) {
        const line = network.connect(peer, events);
        connected.add(peer.nodeId);
        return override(line, {
          close() {
            connected.delete(peer.nodeId);
            return line.close();
          },
        });
      },
    });
  const cluster = await new FakeCluster({ wrap: (network, id) => (id === 3 ? track(network) : network) }).form();
  t.after(() => cluster.close());
  await cluster.run(cluster.node(3).node.propose('a'));
  await cluster.run(cluster.node(1).node.transferLeadership(2));
  await cluster.run(cluster.node(2).node.removeMember(1));
  await cluster.time.advance(500);
  assert.deepEqual([...connected], [2]);
});
