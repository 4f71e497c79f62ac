import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { createServer as createNetServer } from 'node:net';
import { describe, type TestContext, test } from 'node:test';
import {
  append,
  bulkRequest,
  heartbeat,
  heartbeatReply,
  neverAborted,
  RecordingEvents,
  URGENT_REQUEST,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { HttpNetworkOptions, HttpTuning } from '../../../../src/adapters/network/http/options.ts';
import {
  ConsensusError,
  PayloadTooLargeError,
  PeerRefusedError,
  UnauthenticatedError,
} from '../../../../src/base/errors.ts';
import type { PeerConnection } from '../../../../src/base/ports/network.ts';
import { MAX_FRAME_BYTES } from '../../../../src/base/ports/network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { closeServer, listen, reserveAddr, serve } from './http-fixture.ts';
import { startTcpProxy } from './proxies.ts';

interface Link {
  readonly time: FakeTime;
  readonly connection: PeerConnection;
  readonly events: RecordingEvents;
  readonly network: HttpNetwork;
}

async function connectTo(
  t: TestContext,
  addr: string,
  options: HttpNetworkOptions & Partial<HttpTuning> = {},
): Promise<Link> {
  const time = new FakeTime({ immediates: 'real' });
  const random = { next: () => 1 };
  const network = new HttpNetwork({ clock: time, timers: time, random, ...withTuning(options) });
  t.after(async () => await network.close());
  await network.open(new RecordingHandler(1));
  const events = new RecordingEvents();
  return { time, events, network, connection: network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events) };
}

function replyingHandler(): RecordingHandler {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => {
    if ('round' in message) {
      reply(heartbeatReply(message.round));
    }
  };
  return handler;
}

/** Waits a few ticks, so that data in flight on loopback sockets arrives. */
async function ticks(count = 5): Promise<void> {
  for (let tick = 0; tick < count; tick += 1) {
    await new Promise((resolve) => setImmediate(resolve));
  }
}

test('reports that nothing was sent when a request is aborted before the connection is open', async (t) => {
  const silent = createNetServer();
  const addr = await listen(silent);
  const accepted = once(silent, 'connection');
  t.after(async () => {
    const [socket] = await accepted;
    socket.destroy();
    silent.close();
  });
  const { connection } = await connectTo(t, addr);
  const abort = new AbortController();
  const pending = connection.request(URGENT_REQUEST, { signal: abort.signal });
  await accepted;
  abort.abort(new Error('no longer needed'));
  await assert.rejects(pending, { code: 'UNREACHABLE', message: /aborted before anything was sent/ });
});

describe('a connection that failed', () => {
  test('queues votes and heartbeats for the next attempt, which starts when the backoff ends', async (t) => {
    const addr = await reserveAddr();
    const { time, connection, events } = await connectTo(t, addr, { backoffMinMs: 100 });
    connection.send(heartbeat(1));
    await events.unreachable.first();
    connection.send({ type: 'pre-vote-request', term: 2, lastLogId: { term: 1, index: 1 } });
    const handler = replyingHandler();
    const served = await serve(handler, { port: Number(addr.split(':')[1]) });
    t.after(async () => await served.close());
    time.tick(99);
    await ticks();
    assert.equal(handler.messages.items.length, 0);
    time.tick(1);
    assert.equal((await handler.messages.first()).message.type, 'pre-vote-request');
    assert.equal(events.unreachable.items.length, 1);
  });

  test('drops appends during the backoff and reports that once per tick', async (t) => {
    const { connection, events } = await connectTo(t, await reserveAddr());
    connection.send(heartbeat(1));
    await events.unreachable.first();
    for (let round = 1; round <= 10; round += 1) {
      assert.equal(connection.send(append(round, 1, 10)), true);
    }
    const errors = await events.unreachable.reach(2);
    await ticks();
    assert.equal(errors.length, 2);
    assert.equal(errors[1], errors[0]);
  });

  test('reconnects once per backoff, not once per message', async (t) => {
    let connections = 0;
    const server = createNetServer((socket) => {
      connections += 1;
      socket.destroy();
    });
    const addr = await listen(server);
    t.after(() => server.close());
    const { time, connection, events } = await connectTo(t, addr, { backoffMinMs: 100, backoffMaxMs: 100 });
    for (let round = 1; round <= 5; round += 1) {
      for (let message = 0; message < 20; message += 1) {
        connection.send(heartbeat(message));
        connection.send(append(message, 1, 10));
      }
      const reports = events.unreachable.items.length;
      time.tick(100);
      await events.unreachable.reach(reports + 1);
    }
    assert.ok(connections <= 12, `${connections} connections for 200 messages`);
  });

  test('retries a rejection after a long delay, and recovers once the token is correct', async (t) => {
    const served = await serve(replyingHandler(), { authToken: 'the-new-cluster-secret' });
    t.after(async () => await served.close());
    let authToken = 'the-old-cluster-secret';
    const options = { authToken: () => authToken, rejectedRetryMs: 30_000 };
    const { time, connection, events } = await connectTo(t, served.addr, options);
    connection.send(heartbeat(1));
    const rejection = await events.unreachable.first();
    assert.ok(rejection instanceof UnauthenticatedError);
    assert.match(rejection.message, /the tokens differ/);
    authToken = 'the-new-cluster-secret';
    time.tick(29_999);
    connection.send(heartbeat(2));
    await ticks();
    assert.equal(events.messages.items.length, 0);
    time.tick(1);
    connection.send(heartbeat(3));
    await events.messages.first();
    assert.equal(events.unreachable.items.length, 1);
  });

  test('closes its stream if the replacement with a new token is rejected', async (t) => {
    const handler = new RecordingHandler(2);
    const served = await serve(handler, { authToken: 'the-old-cluster-secret' });
    t.after(async () => await served.close());
    let authToken = 'the-old-cluster-secret';
    const options = { authToken: () => authToken, rpcTimeoutMs: 600_000 };
    const { time, connection, events } = await connectTo(t, served.addr, options);
    const pending = connection.request(URGENT_REQUEST, { signal: neverAborted() });
    await handler.requests.first();
    authToken = 'the-new-cluster-secret';
    time.tick(1000);
    await assert.rejects(pending, { code: 'INDETERMINATE' });
    assert.ok((await events.unreachable.first()) instanceof UnauthenticatedError);
  });

  test('retries soon when the address leads to another node, and reports that once', async (t) => {
    const addr = await reserveAddr();
    const port = Number(addr.split(':')[1]);
    const other = new RecordingHandler(7);
    const wrong = await serve(other, { port });
    const { time, connection, events } = await connectTo(t, addr, { backoffMaxMs: 1000, rejectedRetryMs: 30_000 });
    for (let tries = 1; tries <= 3; tries += 1) {
      connection.send(heartbeat(tries));
      await other.refused.reach(tries);
      await ticks();
      time.tick(1000);
    }
    assert.ok((await events.unreachable.first()) instanceof PeerRefusedError);
    await wrong.close();
    const right = await serve(replyingHandler(), { port });
    t.after(async () => await right.close());
    connection.send(heartbeat(4));
    await events.messages.first();
    assert.equal(events.unreachable.items.length, 1);
  });

  test('fails a request immediately during the backoff, with the last error', async (t) => {
    const { connection, events } = await connectTo(t, await reserveAddr());
    connection.send(heartbeat(1));
    const error = await events.unreachable.first();
    const call = connection.request(URGENT_REQUEST, { signal: neverAborted() });
    await assert.rejects(call, (reason) => reason === error);
  });
});

describe('a peer that does not reply', () => {
  test('stays connected while it responds to probes', async (t) => {
    const handler = new RecordingHandler(2);
    const served = await serve(handler);
    t.after(async () => await served.close());
    const { time, connection, events } = await connectTo(t, served.addr, { rpcTimeoutMs: 1000 });
    for (let round = 1; round <= 50; round += 1) {
      connection.send(heartbeat(round));
      await handler.messages.reach(round);
      await ticks(2);
      time.tick(200);
    }
    assert.equal(events.unreachable.items.length, 0);
    assert.equal(handler.admitted.items.length > 2, true, 'the peer was probed');
  });

  test('times out after rpcTimeoutMs while it is stopped, and is reconnected when it resumes', async (t) => {
    const handler = replyingHandler();
    const served = await serve(handler);
    const proxy = await startTcpProxy(served.addr);
    t.after(async () => {
      await proxy.close();
      await served.close();
    });
    const { time, connection, events } = await connectTo(t, proxy.addr, { rpcTimeoutMs: 1000, backoffMinMs: 10 });
    connection.send(heartbeat(1));
    await events.messages.first();
    proxy.freeze();
    const startedAtMs = time.nowMs();
    while (events.unreachable.items.length === 0) {
      connection.send(heartbeat(2));
      await ticks(2);
      time.tick(100);
    }
    assert.match((await events.unreachable.first()).message, /no response for 1000 ms/);
    const tookMs = time.nowMs() - startedAtMs;
    assert.ok(tookMs >= 1000 && tookMs <= 1500, `${tookMs} ms`);
    proxy.thaw();
    time.tick(1000);
    connection.send(heartbeat(3));
    await events.messages.reach(2);
  });

  test('times out after rpcTimeoutMs even after a single request', async (t) => {
    const served = await serve(replyingHandler());
    const proxy = await startTcpProxy(served.addr);
    t.after(async () => {
      await proxy.close();
      await served.close();
    });
    const { time, connection, events } = await connectTo(t, proxy.addr, { rpcTimeoutMs: 1000 });
    connection.send(heartbeat(1));
    await events.messages.first();
    proxy.freeze();
    const pending = connection.request(URGENT_REQUEST, { signal: neverAborted() });
    await ticks();
    time.tick(1000);
    await assert.rejects(pending, { code: 'INDETERMINATE', message: /no response for 1000 ms/ });
  });

  test('times out after connectTimeoutMs if the handshake never completes', async (t) => {
    const server = createNetServer();
    const addr = await listen(server);
    t.after(() => server.close());
    const { time, connection, events } = await connectTo(t, addr, { connectTimeoutMs: 700 });
    const connected = once(server, 'connection');
    connection.send(heartbeat(1));
    const [socket] = await connected;
    time.tick(700);
    assert.match((await events.unreachable.first()).message, /no response within 700 ms/);
    socket.destroy();
  });

  test('gets connectTimeoutMs for the handshake, and again for the upgrade', async (t) => {
    const handler = replyingHandler();
    const served = await serve(handler);
    t.after(async () => await served.close());
    const { time, connection, events } = await connectTo(t, served.addr, { connectTimeoutMs: 700 });
    const [introduce, admit] = [handler.handshakeResponse.bind(handler), handler.admit.bind(handler)];
    let waits = 0;
    const wait = (): void => {
      waits += 1;
      time.tick(600);
    };
    handler.handshakeResponse = () => {
      wait();
      return introduce();
    };
    handler.admit = (envelope) => {
      wait();
      admit(envelope);
    };
    connection.send(heartbeat(1));
    await events.messages.first();
    assert.deepEqual([waits, events.unreachable.items.length], [2, 0]);
  });
});

describe('connection errors', () => {
  async function failureOf(t: TestContext, addr: string): Promise<ConsensusError> {
    const { network } = await connectTo(t, addr);
    const error = await network.handshake(addr, { signal: neverAborted() }).then(
      () => null,
      (reason: unknown) => reason,
    );
    assert.ok(ConsensusError.is(error), String(error));
    assert.ok(error.message.includes(addr), error.message);
    return error;
  }

  test('distinguish each kind of failure', async (t) => {
    const refused = await failureOf(t, await reserveAddr());
    assert.match(refused.message, /refused; is the node running.*ECONNREFUSED/);

    const unknown = await failureOf(t, 'no-such-host.invalid:9000');
    assert.match(unknown.message, /(host name is unknown|DNS server did not respond).*(ENOTFOUND|EAI_AGAIN)/);

    assert.match((await failureOf(t, 'nowhere')).message, /must be host:port, such as nowhere:9000/);
    assert.match((await failureOf(t, '127.0.0.1:70000')).message, /must be host:port/);

    const other = createServer((_request, response) => response.end('hello'));
    const otherAddr = await listen(other);
    t.after(async () => await closeServer(other));
    assert.match((await failureOf(t, otherAddr)).message, /the server is not a node \(HTTP 200/);

    const endless = createServer((_request, response) => response.write(Buffer.alloc(100_000)));
    const endlessAddr = await listen(endless);
    t.after(async () => await closeServer(endless));
    assert.match((await failureOf(t, endlessAddr)).message, /is not a node: its response exceeds/);

    const unmounted = createServer((_request, response) => response.writeHead(404).end());
    const unmountedAddr = await listen(unmounted);
    t.after(async () => await closeServer(unmounted));
    assert.match(
      (await failureOf(t, unmountedAddr)).message,
      /no Raft endpoint was found \(404\): is raftService mounted/,
    );

    const chatty = createNetServer((socket) => socket.end('SSH-2.0-x\r\n'));
    const chattyAddr = await listen(chatty);
    t.after(() => chatty.close());
    assert.match((await failureOf(t, chattyAddr)).message, /the response is not HTTP/);

    const resetting = createNetServer((socket) => socket.resetAndDestroy());
    const resettingAddr = await listen(resetting);
    t.after(() => resetting.close());
    assert.match((await failureOf(t, resettingAddr)).message, /reset; the process may have exited/);
  });

  test('reject a message above the frame limit locally, name the limit, and let other messages pass', async (t) => {
    const handler = replyingHandler();
    const served = await serve(handler);
    t.after(async () => await served.close());
    const { connection, events } = await connectTo(t, served.addr);
    connection.send(heartbeat(1));
    await events.messages.first();
    connection.send(append(2, 1, MAX_FRAME_BYTES));
    const error = await events.unreachable.first();
    assert.ok(ConsensusError.is(error) && error.code === 'PROTOCOL', String(error));
    assert.match(error.message, /exceeds the frame limit/);
    connection.send(append(3, 1, 1000));
    await events.messages.reach(2);
    const request = bulkRequest(new Uint8Array(MAX_FRAME_BYTES));
    await assert.rejects(connection.request(request, { signal: neverAborted() }), PayloadTooLargeError);
    connection.send(heartbeat(4));
    await events.messages.reach(3);
  });

  test('replace a response above the frame limit, and leave the connection open', async (t) => {
    const handler = replyingHandler();
    handler.onRequest = ({ respond }) => respond(new Uint8Array(MAX_FRAME_BYTES));
    const served = await serve(handler);
    t.after(async () => await served.close());
    const request = bulkRequest(new Uint8Array(1));
    const { connection, events } = await connectTo(t, served.addr);
    const response = await connection.request(request, { signal: neverAborted() });
    assert.ok(response.type === 'failed' && response.error.code === 'INDETERMINATE');
    assert.match(response.error.message, /more than the frame limit \(33554432\)/);
    connection.send(heartbeat(1));
    await events.messages.first();
    assert.equal(events.unreachable.items.length, 0);
  });

  test('report a rejection again if it recurs after a successful connection', async (t) => {
    const addr = await reserveAddr();
    const port = Number(addr.split(':')[1]);
    const { time, connection, events } = await connectTo(t, addr);
    for (let round = 1; round <= 2; round += 1) {
      const wrong = await serve(new RecordingHandler(7), { port });
      connection.send(heartbeat(round));
      const reports = await events.unreachable.reach(2 * round - 1);
      assert.ok(reports.at(-1) instanceof PeerRefusedError, String(reports.at(-1)));
      await wrong.close();
      time.tick(30_000);
      const right = await serve(replyingHandler(), { port });
      connection.send(heartbeat(round));
      await events.messages.reach(round);
      await right.close();
      await events.unreachable.reach(2 * round);
      time.tick(30_000);
    }
  });

  test('report a rejection again if it ends the stream that was opened after it', async (t) => {
    const handler = replyingHandler();
    const served = await serve(handler);
    t.after(async () => await served.close());
    const { time, connection, events } = await connectTo(t, served.addr);
    const refuse = (): never => {
      throw new PeerRefusedError('cluster', 'this is another cluster');
    };
    t.mock.method(handler, 'admit', refuse, { times: 1 });
    connection.send(heartbeat(1));
    const { message } = await events.unreachable.first();
    time.tick(30_000);
    handler.onMessage = refuse;
    connection.send(heartbeat(2));
    await assert.rejects(connection.request(URGENT_REQUEST, { signal: neverAborted() }));
    assert.deepEqual(
      events.unreachable.items.map((error) => error.message),
      [message, message],
    );
  });
});

test('on close, fails written requests as indeterminate and unwritten ones as unreachable', async (t) => {
  const served = await serve(replyingHandler());
  t.after(async () => await served.close());
  const { connection, events } = await connectTo(t, served.addr);
  connection.send(heartbeat(1));
  await events.messages.first();
  // More than the socket accepts at once, so that the second request stays queued behind the first.
  const request = bulkRequest(new Uint8Array(12 * 1024 * 1024));
  const calls = [1, 2].map((_) => connection.request(request, { signal: neverAborted() }));
  const codes = Promise.all(calls.map((call) => call.catch((error: ConsensusError) => error.code)));
  await new Promise<void>((resolve) => process.nextTick(resolve));
  connection.close();
  assert.deepEqual(await codes, ['INDETERMINATE', 'UNREACHABLE']);
});

test('delivers no message after close, even one that has already arrived', async (t) => {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ reply }) => {
    reply(heartbeatReply(1));
    reply(heartbeatReply(2));
  };
  const served = await serve(handler);
  t.after(async () => await served.close());
  const { connection, events } = await connectTo(t, served.addr);
  const onMessage = t.mock.method(events, 'onMessage');
  const closed = new Promise<void>((resolve) => onMessage.mock.mockImplementation(() => resolve(connection.close())));
  connection.send(heartbeat(1));
  await closed;
  assert.equal(onMessage.mock.callCount(), 1);
});

test('receives the replies that were sent just before the service closed', async (t) => {
  const handler = new RecordingHandler(2);
  const served = await serve(handler);
  t.after(async () => await served.close());
  const { connection, events } = await connectTo(t, served.addr);
  connection.send(heartbeat(1));
  (await handler.messages.first()).reply(heartbeatReply(1));
  await served.service.close();
  await events.unreachable.first();
  assert.deepEqual(events.messages.items, [heartbeatReply(1)]);
});

test('counts the bytes that each end of a stream sends and receives', async (t) => {
  const counted = (handler: RecordingHandler) => {
    const totals = { sent: 0, received: 0 };
    const countBytes = (_peer: number, direction: keyof typeof totals, bytes: number): void => {
      totals[direction] += bytes;
    };
    return { handler: Object.assign(handler, { countBytes }), totals };
  };
  const [client, server] = [counted(new RecordingHandler(1)), counted(replyingHandler())];
  const served = await serve(server.handler);
  const network = new HttpNetwork({ timers: new FakeTime({ immediates: 'real' }) });
  t.after(() => network.close().then(() => served.close()));
  await network.open(client.handler);
  const events = new RecordingEvents();
  network.connect({ nodeId: 2, addr: served.addr, instanceId: 'instance-2' }, events).send(append(1, 1, 1000));
  await events.messages.first();
  const { sent, received } = client.totals;
  assert.ok(sent > 1000 && received > 0);
  assert.deepEqual(server.totals, { sent: received, received: sent });
});
