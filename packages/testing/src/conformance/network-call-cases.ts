/** Requests, handshakes and closing. */
import assert from 'node:assert/strict';
import { ConsensusError, NotLeaderError, PeerRefusedError } from 'zlayer-consensus';
import type { PeerRequest, PeerResponse } from 'zlayer-consensus/ports';
import { expectRejection } from './expect.ts';
import { RecordingHandler } from './network-handler.ts';
import {
  bulkRequest,
  heartbeat,
  heartbeatAnswer,
  type NetworkWorld,
  neverAborted,
  RecordingEvents,
  startNode,
  startPair,
  URGENT_REQUEST,
} from './network-world.ts';

export async function answersRequests(world: NetworkWorld): Promise<void> {
  const { two, connection } = await startPair(world);
  const exchanges: readonly (readonly [PeerRequest, Uint8Array])[] = [
    [{ method: 'größe', body: Uint8Array.of(1, 0, 255), timeoutMs: 1.5, isUrgent: false }, Uint8Array.of(9)],
    [bulkRequest(new Uint8Array(3 * 1024 * 1024).fill(7)), new Uint8Array(0)],
    [URGENT_REQUEST, new Uint8Array(256 * 1024).fill(8)],
  ];
  for (const [request, body] of exchanges) {
    two.handler.onRequest = (received) => {
      assert.equal(received.from, 1);
      assert.deepEqual(plain(received.request), plain(request));
      received.respond(body);
    };
    const response = await connection.request(request, { signal: neverAborted() });
    assert.deepEqual(plain(response), plain({ type: 'ok', body }));
  }
}

export async function answersOutOfOrder(world: NetworkWorld): Promise<void> {
  const { two, connection } = await startPair(world);
  const signal = neverAborted();
  const calls = [1, 2, 3].map((byte) => connection.request(bulkRequest(Uint8Array.of(byte)), { signal }));
  const requests = await two.handler.requests.reach(3);
  for (const { request, respond } of [...requests].reverse()) {
    respond(request.body);
  }
  const responses = await Promise.all(calls);
  assert.deepEqual(
    responses.map(plain),
    [1, 2, 3].map((byte) => plain({ type: 'ok', body: Uint8Array.of(byte) })),
  );
}

export async function failedRequestNamesTheError(world: NetworkWorld): Promise<void> {
  const { two, connection } = await startPair(world);
  two.handler.onRequest = ({ fail }) => fail(new NotLeaderError(2, 3, { addr: 'c:3' }));
  const response = await connection.request(URGENT_REQUEST, { signal: neverAborted() });
  assert.equal(response.type, 'failed');
  assert.ok(response.type === 'failed');
  assert.equal(response.error.code, 'NOT_LEADER');
  assert.deepEqual(response.error.details, { nodeId: 2, leaderId: 3, leaderNode: { addr: 'c:3' } });
}

export async function abortedRequestEndsOnBothSides(world: NetworkWorld): Promise<void> {
  const { two, connection } = await startPair(world);
  const abort = new AbortController();
  const call = connection.request(URGENT_REQUEST, { signal: abort.signal });
  const { signal } = await two.handler.requests.first();
  const ended = new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve(), { once: true }));
  const reason = new Error('the user gave up');
  abort.abort(reason);
  await assert.rejects(call, (error) => error === reason);
  await ended;
  const call2 = connection.request(URGENT_REQUEST, { signal: abort.signal });
  await assert.rejects(call2, (error) => error === reason, 'an aborted signal starts nothing');
  assert.equal(two.handler.requests.items.length, 1);
}

export async function requestToNobodyIsSafeToRetry(world: NetworkWorld): Promise<void> {
  const one = await startNode(world, new RecordingHandler(1));
  const peer = { nodeId: 2, addr: await world.reserveAddr(), instanceId: 'instance-2' };
  const connection = one.network.connect(peer, new RecordingEvents());
  await expectRejection(() => connection.request(URGENT_REQUEST, { signal: neverAborted() }), 'UNREACHABLE');
}

export async function requestCutOffIsIndeterminate(world: NetworkWorld): Promise<void> {
  const { two, connection } = await startPair(world);
  const call = connection.request(URGENT_REQUEST, { signal: neverAborted() });
  const rejected = expectRejection(() => call, 'INDETERMINATE');
  await two.handler.requests.first();
  await two.close();
  await rejected;
}

/** Heartbeats must go on while a snapshot is sent. */
export async function messagesPassLargeRequests(world: NetworkWorld): Promise<void> {
  const { two, connection, events } = await startPair(world);
  two.handler.onMessage = ({ reply }) => reply(heartbeatAnswer(1));
  const piece = bulkRequest(new Uint8Array(256 * 1024));
  const calls = [1, 2, 3, 4].map(async () => await connection.request(piece, { signal: neverAborted() }));
  await two.handler.requests.first();
  connection.send(heartbeat(1));
  await events.messages.first();
  for (const { respond } of await two.handler.requests.reach(4)) {
    respond(new Uint8Array(0));
  }
  await Promise.all(calls);
}

export async function closingEndsWhatHangs(world: NetworkWorld): Promise<void> {
  const { one, two, connection } = await startPair(world);
  const call = connection.request(URGENT_REQUEST, { signal: neverAborted() });
  const rejected = expectRejection(() => call, 'INDETERMINATE');
  await two.handler.requests.first();
  const hangingAddr = await world.hangingAddr();
  const hanging = one.network.connect(
    { nodeId: 3, addr: hangingAddr, instanceId: 'instance-3' },
    new RecordingEvents(),
  );
  hanging.send(heartbeat(1));
  const started = hanging.request(URGENT_REQUEST, { signal: neverAborted() });
  const ended = assert.rejects(started, (error) => ConsensusError.is(error));
  hanging.close();
  await ended;
  await one.network.close();
  await one.network.close();
  await rejected;
  assert.equal(connection.send(heartbeat(1)), false);
}

export async function handshakeTellsWhoAnswers(world: NetworkWorld): Promise<void> {
  const one = await startNode(world, new RecordingHandler(1));
  const identities = [{}, { clusterId: null }, { clusterName: 'ü "quoted"', instanceId: 'ä b' }];
  for (const [index, overrides] of identities.entries()) {
    const other = await startNode(world, new RecordingHandler(index + 2, overrides));
    const introduction = await one.network.handshake(other.addr, { signal: neverAborted() });
    assert.deepEqual(introduction, other.handler.handshakeResponse());
  }
}

export async function handshakeCallsBack(world: NetworkWorld): Promise<void> {
  const one = await startNode(world, new RecordingHandler(1));
  const two = await startNode(world, new RecordingHandler(2));
  const caller = { nodeId: 1, addr: one.addr, instanceId: 'ü b' };
  const asked = { signal: neverAborted(), caller };
  assert.deepEqual(await one.network.handshake(two.addr, asked), two.handler.handshakeResponse());
  assert.deepEqual(two.handler.callers.items, [caller]);
  two.handler.callBackRefusal = new PeerRefusedError('address', `node 2 can't reach node 1`);
  await assert.rejects(one.network.handshake(two.addr, asked), (error) => {
    const { code, reason, message } = error as PeerRefusedError;
    assert.deepEqual([code, reason, message], ['PEER_REFUSED', 'address', `node 2 can't reach node 1`]);
    return true;
  });
}

export async function handshakeFailsClearly(world: NetworkWorld): Promise<void> {
  const one = await startNode(world, new RecordingHandler(1));
  const addr = await world.reserveAddr();
  await assert.rejects(one.network.handshake(addr, { signal: neverAborted() }), (error) => {
    assert.ok(ConsensusError.is(error) && error.code === 'UNREACHABLE', String(error));
    return error.message.includes(addr);
  });
  const abort = new AbortController();
  const hanging = one.network.handshake(await world.hangingAddr(), { signal: abort.signal });
  const reason = new Error('enough');
  const rejected = assert.rejects(hanging, (error) => error === reason);
  abort.abort(reason);
  await rejected;
}

/** An adapter may deliver a body as a `Buffer` or as a plain `Uint8Array`. */
function plain(value: PeerRequest | PeerResponse): unknown {
  return 'body' in value ? { ...value, body: Buffer.from(value.body).toString('base64') } : value;
}
