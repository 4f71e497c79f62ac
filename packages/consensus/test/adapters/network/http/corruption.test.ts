/** A real client and service, with a proxy between them that corrupts the data. */

import assert from 'node:assert/strict';
import { connect, createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import {
  bulkRequest,
  heartbeat,
  heartbeatReply,
  neverAborted,
  RecordingEvents,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { PeerConnection } from '../../../../src/base/ports/network.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { listen, serve } from './http-fixture.ts';

const DIRECTIONS = ['out', 'back'] as const;

/** A transformation of each chunk, for each direction. */
type Changes = Record<(typeof DIRECTIONS)[number], (chunk: Buffer) => Buffer>;

interface Link {
  readonly handler: RecordingHandler;
  readonly events: RecordingEvents;
  readonly connection: PeerConnection;
  readonly changes: Changes;
}

/** Opens a connection on which no time passes, so that no timeout can affect the outcome. */
async function openLink(t: TestContext): Promise<Link> {
  const time = new FakeTime({ immediates: 'real' });
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ reply }) => reply(heartbeatReply(handler.messages.items.length));
  const served = await serve(handler, { clock: time, timers: time });
  const changes: Changes = { out: (chunk) => chunk, back: (chunk) => chunk };
  const pass = (from: Socket, to: Socket, direction: keyof Changes): void => {
    from.on('data', (chunk: Buffer) => to.write(changes[direction](chunk)));
    from.on('error', () => from.destroy()).on('close', () => to.end());
  };
  const proxy = createServer((near) => {
    const far = connect(Number(served.addr.split(':')[1]), '127.0.0.1');
    pass(near, far, 'out');
    pass(far, near, 'back');
  });
  const addr = await listen(proxy);
  const network = new HttpNetwork({ clock: time, timers: time });
  t.after(async () => {
    await network.close();
    await served.close();
    proxy.close();
  });
  await network.open(new RecordingHandler(1));
  const events = new RecordingEvents();
  const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
  connection.send(heartbeat(1));
  await events.messages.first();
  return { handler, events, connection, changes };
}

function flipping(at: number): (chunk: Buffer) => Buffer {
  return (chunk) => {
    chunk[at] = (chunk[at] ?? 0) ^ 0x80;
    return chunk;
  };
}

for (const direction of DIRECTIONS) {
  test(`closes the stream immediately when a frame length is corrupted on its way ${direction}`, async (t) => {
    const { events, connection, changes } = await openLink(t);
    changes[direction] = flipping(10);
    connection.send(heartbeat(2));
    assert.match((await events.unreachable.first()).message, /corrupt frame: header checksum/);
  });
}

const WRITE = bulkRequest(Uint8Array.of(1));

for (const direction of DIRECTIONS) {
  test(`marks an unsent request as safe to retry after corruption on the way ${direction}`, async (t) => {
    const { events, connection, changes } = await openLink(t);
    changes[direction] = flipping(30);
    connection.send(heartbeat(2));
    await events.unreachable.first();
    const pending = connection.request(WRITE, { signal: neverAborted() });
    await assert.rejects(pending, { code: 'UNREACHABLE', retry: 'safe', message: /checksum mismatch/ });
  });
}

test('does not pass a duplicated write frame to the node a second time', async (t) => {
  const { handler, connection, changes } = await openLink(t);
  handler.onRequest = ({ respond }) => respond(Uint8Array.of(7));
  const carried: Buffer[] = [];
  changes.out = (chunk) => {
    carried.push(chunk);
    return Buffer.concat(carried);
  };
  await connection.request(WRITE, { signal: neverAborted() });
  await assert.rejects(connection.request(WRITE, { signal: neverAborted() }), /request id 1 .* out of order/);
  assert.equal(handler.requests.items.length, 1);
});
