import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { fc } from '../../../../../../test/support/fast-check.ts';
import { append, heartbeat, URGENT_REQUEST } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import type { RaftServiceOptions } from '../../../../src/adapters/network/http/options.ts';
import { MAX_FRAME_BYTES } from '../../../../src/base/ports/network.ts';
import type { Logger } from '../../../../src/base/ports/telemetry.ts';
import { encodeMessage } from '../../../../src/codec/peer/message-bytes.ts';
import { decodeRemoteFailure, encodePeerRequest } from '../../../../src/codec/peer/peer-bytes.ts';
import { encodeFrame } from '../../../../src/codec/peer/peer-frame.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { type Served, serve } from './http-fixture.ts';
import {
  call,
  framesUntilClosed,
  GOOD_HEADERS,
  headerLines,
  openStream,
  type RawCall,
  requestStream,
  sendBytes,
  without,
} from './raw-http.ts';

const GOOD_FRAME = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: encodeMessage(heartbeat(1)) }));
const GOOD_APPEND = Buffer.concat(encodeFrame({ type: 'message', id: 0, body: encodeMessage(append(1, 3, 2000)) }));

interface Started extends Served {
  readonly handler: RecordingHandler;
  /** Asserts that nothing reached the node, and that the service still works. */
  expectUntouched(): Promise<void>;
}

async function start(t: TestContext, options: RaftServiceOptions = {}): Promise<Started> {
  const handler = new RecordingHandler(2);
  const served = await serve(handler, options);
  t.after(async () => await served.close());
  return {
    ...served,
    handler,
    async expectUntouched(): Promise<void> {
      assert.equal(handler.messages.items.length, 0);
      assert.equal(handler.requests.items.length, 0);
      assert.equal((await call(served.addr)).status, 200);
    },
  };
}

/** Valid bytes with a changed byte, truncated, or with trailing bytes. */
function corrupted(good: Uint8Array): fc.Arbitrary<Uint8Array> {
  return fc.oneof(
    fc.tuple(fc.nat(good.byteLength - 1), fc.integer({ min: 1, max: 255 })).map(([at, mask]) => {
      const bytes = Uint8Array.from(good);
      bytes[at] = (bytes[at] ?? 0) ^ mask;
      return bytes;
    }),
    fc
      .nat(good.byteLength - 1)
      .map((length) => good.slice(0, length))
      .filter(({ byteLength }) => byteLength > 0),
    fc.uint8Array({ minLength: 1, maxLength: 20 }).map((tail) => Buffer.concat([good, tail])),
  );
}

describe('malformed requests', () => {
  test('get the matching status', async (t) => {
    const { addr, server, service, expectUntouched } = await start(t);
    service.attach(server);
    const cases: readonly [string, RawCall, number][] = [
      ['an unknown path', { path: '/raft/votes' }, 404],
      ['a path elsewhere', { path: '/other' }, 404],
      ['a wrong method', { method: 'PUT' }, 405],
      ['a GET of the handshake', { method: 'GET' }, 405],
      [
        'an invalid caller to call back',
        { headers: { ...GOOD_HEADERS, 'x-zlayer-from': 'x', 'x-zlayer-call-back': 'a:1' } },
        400,
      ],
      ['headers beyond the limit', { headers: { ...GOOD_HEADERS, 'x-much': 'c'.repeat(20_000) } }, 431],
      ['a stream without an upgrade', { path: '/raft/stream', method: 'GET' }, 501],
    ];
    for (const [what, options, status] of cases) {
      assert.equal((await call(addr, options)).status, status, what);
    }
    const senders: readonly [string, Record<string, string>][] = [
      ['no sender', without(GOOD_HEADERS, 'x-zlayer-from')],
      ['no instance of the sender', without(GOOD_HEADERS, 'x-zlayer-from-instance')],
      ['no instance of the receiver', without(GOOD_HEADERS, 'x-zlayer-to-instance')],
      ['an invalid sender ID', { ...GOOD_HEADERS, 'x-zlayer-from': '0' }],
      ['a sender beyond 2^53', { ...GOOD_HEADERS, 'x-zlayer-from': '9007199254740993' }],
      ['a receiver that is not an integer', { ...GOOD_HEADERS, 'x-zlayer-to': '2e0' }],
      ['an invalid percent escape', { ...GOOD_HEADERS, 'x-zlayer-cluster': '%e' }],
      ['a very long id', { ...GOOD_HEADERS, 'x-zlayer-cluster': 'c'.repeat(1000) }],
    ];
    for (const [what, headers] of senders) {
      assert.equal(await requestStream(addr, headers), 400, what);
    }
    await expectUntouched();
  });

  test('get a response without waiting for their body', async (t) => {
    const { addr, expectUntouched } = await start(t);
    const headers = headerLines({ ...GOOD_HEADERS, host: 'localhost', 'content-length': String(10 * 1024 * 1024) });
    const response = await sendBytes(addr, `POST /raft/handshake HTTP/1.1\r\n${headers}\r\nhalf`);
    assert.match(response, /^HTTP\/1\.1 200 .*connection: close/is);
    await expectUntouched();
  });

  test('that are not HTTP are rejected by the server and do not reach the node', async (t) => {
    const { addr, expectUntouched } = await start(t);
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 4, maxLength: 100 }), async (bytes) => {
        const response = await sendBytes(addr, Buffer.concat([bytes, Buffer.from('\r\n\r\n\r\n\r\n')]));
        assert.match(response, /^HTTP\/1\.1 400 /);
      }),
      { numRuns: 50 },
    );
    await expectUntouched();
  });

  test('are counted, and logged once per kind and interval with the number suppressed', async (t) => {
    const time = new FakeTime({ immediates: 'real' });
    const lines: object[] = [];
    const ignore = (): void => undefined;
    const logger: Logger = { debug: ignore, info: ignore, error: ignore, warn: (fields) => lines.push(fields) };
    const counted: string[] = [];
    const observer = { count: (name: string) => counted.push(name), record: ignore };
    const { addr, service } = await start(t, { clock: time, timers: time, logger, observer });
    const malformed = { headers: { ...GOOD_HEADERS, 'x-zlayer-from': 'x', 'x-zlayer-call-back': 'a:1' } };
    for (let round = 0; round < 5; round += 1) {
      await call(addr, malformed);
    }
    await call(addr, { path: '/other' });
    time.tick(60_000);
    await call(addr, malformed);
    const kinds = lines.map((line) => ('kind' in line && 'suppressed' in line ? [line.kind, line.suppressed] : null));
    assert.deepEqual(kinds, [
      ['malformed', 0],
      ['no-such-endpoint', 0],
      ['malformed', 4],
    ]);
    assert.equal(service.stats().rejected.malformed, 6);
    assert.equal(counted.filter((name) => name === 'http.rejected.malformed').length, 6);
  });
});

describe('malformed streams', () => {
  test('are closed with an error on random or corrupt frames, which never reach the node', async (t) => {
    const { addr, server, service, expectUntouched } = await start(t);
    service.attach(server);
    const bytes = fc.oneof(
      fc.uint8Array({ minLength: 20, maxLength: 200 }),
      corrupted(GOOD_FRAME).filter(({ byteLength }) => byteLength === GOOD_FRAME.byteLength),
      corrupted(GOOD_APPEND).filter(({ byteLength }) => byteLength === GOOD_APPEND.byteLength),
      fc.constant(Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [GOOD_FRAME] }))),
    );
    await fc.assert(
      fc.property(bytes, async (sent) => {
        const socket = await openStream(addr);
        const closed = framesUntilClosed(socket);
        // A corrupt frame length could leave the reader waiting for more data.
        socket.end(sent);
        const failures = (await closed).filter(({ type }) => type === 'error');
        for (const { body } of failures) {
          assert.equal(decodeRemoteFailure(body).code, 'PROTOCOL');
        }
      }),
      { numRuns: 140 },
    );
    assert.equal(service.stats().openStreams, 0);
    await expectUntouched();
  });

  test('are closed for each protocol violation', async (t) => {
    const { addr, server, service, handler } = await start(t);
    service.attach(server);
    const nothing = new Uint8Array(0);
    const cases: readonly [string, Uint8Array[], RegExp][] = [
      [
        'a frame beyond the limit',
        [Buffer.concat(encodeFrame({ type: 'message', id: 0, body: [new Uint8Array(MAX_FRAME_BYTES)] }), 1024)],
        /exceeds the limit of 33554432/,
      ],
      ['an invalid message', encodeFrame({ type: 'message', id: 0, body: [nothing] }), /invalid message/],
      ['a request with the id 0', requestFrame(0), /request id 0/],
      ['a request id that is in use', [...requestFrame(7), ...requestFrame(7)], /request id 7 is in use/],
      ['an unexpected response', encodeFrame({ type: 'response', id: 0, body: [nothing] }), /response frame/],
      ['an invalid hello', encodeFrame({ type: 'hello', id: 0, body: [nothing] }), /invalid envelope/],
    ];
    for (const [what, chunks, reason] of cases) {
      const socket = await openStream(addr);
      const closed = framesUntilClosed(socket);
      socket.write(Buffer.concat(chunks));
      const failure = (await closed).find(({ type }) => type === 'error');
      assert.ok(failure !== undefined, what);
      assert.match(decodeRemoteFailure(failure.body).message, reason, what);
    }
    assert.equal(handler.messages.items.length, 0);
    assert.equal(service.stats().rejected.malformed, cases.length);
    assert.ok(
      handler.requests.items.every(({ signal }) => signal.aborted),
      'requests are aborted when their stream closes',
    );
  });
});

function requestFrame(id: number): Uint8Array[] {
  return encodeFrame({ type: 'request', id, body: encodePeerRequest(URGENT_REQUEST) });
}
