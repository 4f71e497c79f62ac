/** Network cases for requests, handshakes and closing. */

import assert from 'node:assert/strict';
import { ConsensusError, NotLeaderError, PeerRefusedError } from 'zlayer-consensus';
import { type HandshakeResponse, type PeerRequest, type PeerResponse, PROTOCOL_MAX } from 'zlayer-consensus/ports';
import { expectRejection } from '../expect.ts';
import {
  bulkRequest,
  heartbeat,
  heartbeatReply,
  type NetworkFixture,
  neverAborted,
  RecordingEvents,
  startNode,
  startPair,
  URGENT_REQUEST,
} from './fixture.ts';
import { RecordingHandler } from './recording-handler.ts';

export async function deliversRequests(fixture: NetworkFixture): Promise<void> {
  const { two, connection } = await startPair(fixture);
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

export async function matchesOutOfOrderResponses(fixture: NetworkFixture): Promise<void> {
  const { two, connection } = await startPair(fixture);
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

export async function failedRequestNamesTheError(fixture: NetworkFixture): Promise<void> {
  const { two, connection } = await startPair(fixture);
  two.handler.onRequest = ({ fail }) => fail(new NotLeaderError(2, 3, { addr: 'c:3' }));
  const response = await connection.request(URGENT_REQUEST, { signal: neverAborted() });
  assert.equal(response.type, 'failed');
  assert.ok(response.type === 'failed');
  assert.equal(response.error.code, 'NOT_LEADER');
  assert.deepEqual(response.error.details, { nodeId: 2, leaderId: 3, leaderNode: { addr: 'c:3' } });
}

export async function abortedRequestEndsOnBothSides(fixture: NetworkFixture): Promise<void> {
  const { two, connection } = await startPair(fixture);
  const abort = new AbortController();
  const call = connection.request(URGENT_REQUEST, { signal: abort.signal });
  const { signal } = await two.handler.requests.first();
  const ended = new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve(), { once: true }));
  const reason = new Error('aborted by the user');
  abort.abort(reason);
  await assert.rejects(call, (error) => error === reason);
  await ended;
  const call2 = connection.request(URGENT_REQUEST, { signal: abort.signal });
  await assert.rejects(call2, (error) => error === reason, 'a request with an aborted signal must not be sent');
  assert.equal(two.handler.requests.items.length, 1);
}

export async function undeliveredRequestIsUnreachable(fixture: NetworkFixture): Promise<void> {
  const one = await startNode(fixture, new RecordingHandler(1));
  const peer = { nodeId: 2, addr: await fixture.reserveAddr(), instanceId: 'instance-2' };
  const connection = one.network.connect(peer, new RecordingEvents());
  await expectRejection(() => connection.request(URGENT_REQUEST, { signal: neverAborted() }), 'UNREACHABLE');
}

export async function requestCutOffIsIndeterminate(fixture: NetworkFixture): Promise<void> {
  const { two, connection } = await startPair(fixture);
  const call = connection.request(URGENT_REQUEST, { signal: neverAborted() });
  const rejected = expectRejection(() => call, 'INDETERMINATE');
  await two.handler.requests.first();
  await two.close();
  await rejected;
}

/** Heartbeats must not be blocked while a snapshot is being sent. */
export async function messagesPassLargeRequests(fixture: NetworkFixture): Promise<void> {
  const { two, connection, events } = await startPair(fixture);
  two.handler.onMessage = ({ reply }) => reply(heartbeatReply(1));
  const chunk = bulkRequest(new Uint8Array(256 * 1024));
  const calls = [1, 2, 3, 4].map(async () => await connection.request(chunk, { signal: neverAborted() }));
  await two.handler.requests.first();
  connection.send(heartbeat(1));
  await events.messages.first();
  for (const { respond } of await two.handler.requests.reach(4)) {
    respond(new Uint8Array(0));
  }
  await Promise.all(calls);
}

export async function closeRejectsPendingRequests(fixture: NetworkFixture): Promise<void> {
  const { one, two, connection } = await startPair(fixture);
  const call = connection.request(URGENT_REQUEST, { signal: neverAborted() });
  const rejected = expectRejection(() => call, 'INDETERMINATE');
  await two.handler.requests.first();
  const hangingAddr = await fixture.hangingAddr();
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

export async function handshakeReturnsIdentity(fixture: NetworkFixture): Promise<void> {
  const one = await startNode(fixture, new RecordingHandler(1));
  const identities = [{}, { clusterId: null }, { clusterName: 'ü "quoted"', instanceId: 'ä b' }];
  for (const [index, overrides] of identities.entries()) {
    const other = await startNode(fixture, new RecordingHandler(index + 2, overrides));
    const response = await one.network.handshake(other.addr, { signal: neverAborted() });
    assertResponse(response, other.handler);
  }
}

export async function handshakeCallsBack(fixture: NetworkFixture): Promise<void> {
  const one = await startNode(fixture, new RecordingHandler(1));
  const two = await startNode(fixture, new RecordingHandler(2));
  const caller = { nodeId: 1, addr: one.addr, instanceId: 'ü b' };
  const options = { signal: neverAborted(), caller };
  assertResponse(await one.network.handshake(two.addr, options), two.handler);
  assert.deepEqual(two.handler.callers.items, [caller]);
  two.handler.callBackRefusal = new PeerRefusedError('address', `node 2 cannot reach node 1`);
  await assert.rejects(one.network.handshake(two.addr, options), {
    code: 'PEER_REFUSED',
    reason: 'address',
    message: 'node 2 cannot reach node 1',
  });
}

export async function handshakeFailsClearly(fixture: NetworkFixture): Promise<void> {
  const one = await startNode(fixture, new RecordingHandler(1));
  const addr = await fixture.reserveAddr();
  await assert.rejects(one.network.handshake(addr, { signal: neverAborted() }), (error) => {
    assert.ok(ConsensusError.is(error) && error.code === 'UNREACHABLE', String(error));
    return error.message.includes(addr);
  });
  const abort = new AbortController();
  const hanging = one.network.handshake(await fixture.hangingAddr(), { signal: abort.signal });
  const reason = new Error('enough');
  const rejected = assert.rejects(hanging, (error) => error === reason);
  abort.abort(reason);
  await rejected;
}

/** Asserts that a handshake has returned the handler's response. The adapter may have added `protocolMax`. */
function assertResponse(
  { protocolMax = PROTOCOL_MAX, ...response }: HandshakeResponse,
  handler: RecordingHandler,
): void {
  assert.deepEqual([response, protocolMax], [handler.handshakeResponse(), PROTOCOL_MAX]);
}

/**
 * Converts the body to a string for comparison, because an adapter may deliver it as a `Buffer` or as a plain
 * `Uint8Array`.
 */
function plain(value: PeerRequest | PeerResponse): unknown {
  return 'body' in value ? { ...value, body: Buffer.from(value.body).toString('base64') } : value;
}
