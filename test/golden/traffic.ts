/** Records the bytes that nodes exchange over TCP, decodes them, and sends them to a node again. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { connect, createServer, type Socket } from 'node:net';
import type { RaftService } from 'zlayer-consensus/network/http';
import { MAX_FRAME_BYTES } from '../../packages/consensus/src/base/ports/network.ts';
import { decodeRequestBatch, decodeResponseBatch } from '../../packages/consensus/src/codec/peer/call-batch.ts';
import { decodeMessage } from '../../packages/consensus/src/codec/peer/message-bytes.ts';
import {
  decodeHandshakeResponse,
  decodePeerRequest,
  decodePeerResponse,
} from '../../packages/consensus/src/codec/peer/peer-bytes.ts';
import { type Frame, FrameReader } from '../../packages/consensus/src/codec/peer/peer-frame.ts';
import { decodeReply, decodeRequest, isMethodName } from '../../packages/consensus/src/codec/rpc/methods.ts';

export interface Packet {
  /** The node that accepted the connection. */
  readonly node: number;
  readonly connection: number;
  /** True if that node sent the packet. */
  readonly isReply: boolean;
  readonly base64: string;
}

const HOST = '127.0.0.1';
let connectionCount = 0;

function portOf(address: string): number {
  return Number(address.split(':')[1]);
}

/** Serves a node behind a proxy that appends to `packets`. Returns a function that stops listening. */
export async function serveRecorded(
  service: RaftService,
  { id, address }: { id: number; address: string },
  packets: Packet[],
): Promise<() => void> {
  const server = createHttpServer(service).listen(0, HOST);
  await once(server, 'listening');
  const proxy = createServer((outer) => {
    connectionCount += 1;
    const connection = connectionCount;
    const inner = connect(Object(server.address()).port, HOST);
    for (const [from, to] of [
      [outer, inner],
      [inner, outer],
    ] as const) {
      from.on('data', (bytes) =>
        packets.push({ node: id, connection, isReply: from === inner, base64: bytes.toString('base64') }),
      );
      from.on('error', () => to.destroy()).pipe(to);
    }
  });
  await once(proxy.listen(portOf(address), HOST), 'listening');
  return () => {
    proxy.close();
    server.close().closeAllConnections();
  };
}

/** One direction of a connection: an HTTP head, followed by a body or, after an upgrade, by frames. */
class Stream {
  head: string | null = null;
  body: Buffer = Buffer.alloc(0);
  readonly frames: Frame[] = [];
  readonly #reader = new FrameReader({ maxFrameBytes: MAX_FRAME_BYTES });

  add(bytes: Buffer): void {
    this.body = Buffer.concat([this.body, bytes]);
    const end = this.body.indexOf('\r\n\r\n');
    if (this.head === null && end >= 0) {
      this.head = this.body.toString('latin1', 0, end);
      this.body = this.body.subarray(end + 4);
    }
    if (/^upgrade:/im.test(this.head ?? '')) {
      this.#reader.add(this.body);
      this.body = Buffer.alloc(0);
      for (let frame = this.#reader.next(); frame !== null; frame = this.#reader.next()) {
        this.frames.push(frame);
      }
    }
  }

  get status(): string | undefined {
    return this.head?.split(' ')[1];
  }

  get requests() {
    return this.frames.flatMap(({ type, id, body }) => {
      if (type === 'request') {
        return [{ id, request: decodePeerRequest(body) }];
      }
      return type === 'request-batch' ? decodeRequestBatch(body) : [];
    });
  }

  /** The body of a failed call is `null`. */
  get responses(): { id: number; body: Uint8Array | null }[] {
    return this.frames.flatMap(({ type, id, body }) => {
      if (type === 'response') {
        const response = decodePeerResponse(body);
        return [{ id, body: response.type === 'ok' ? response.body : null }];
      }
      return type === 'response-batch' ? decodeResponseBatch(body) : [];
    });
  }
}

/** Decodes the handshakes, messages, calls and results. Returns the names of the message types and methods. */
export function decodeTraffic(packets: readonly Packet[]): readonly string[] {
  const names = new Set<string>();
  for (const ofConnection of Map.groupBy(packets, ({ connection }) => connection).values()) {
    const [sent, replied] = [new Stream(), new Stream()];
    for (const { isReply, base64 } of ofConnection) {
      (isReply ? replied : sent).add(Buffer.from(base64, 'base64'));
    }
    if (replied.status === '200') {
      decodeHandshakeResponse(replied.body);
    }
    for (const { body } of [...sent.frames, ...replied.frames].filter(({ type }) => type.startsWith('message'))) {
      names.add(decodeMessage(body).type);
    }
    const responses = new Map(replied.responses.map(({ id, body }) => [id, body]));
    for (const { id, request } of sent.requests) {
      const { method, body } = request;
      const response = responses.get(id);
      // Other packages define further methods, which only the replay covers.
      if (isMethodName(method)) {
        names.add(method);
        decodeRequest(method, body);
        assert.ok(!response || decodeReply(method, response));
      }
    }
  }
  return [...names].sort();
}

/** Sends a node's recorded input to `address`. Wherever the recorded node responded, it waits for that response. */
export async function replayTraffic(packets: readonly Packet[], address: string, signal: AbortSignal): Promise<void> {
  const connections = new Map<number, { socket: Socket; recorded: Stream; live: Stream }>();
  const open = () => {
    const live = new Stream();
    const socket = connect(portOf(address), HOST).on('data', (bytes) => live.add(bytes));
    // The node closes the connections when it stops.
    return { socket: socket.on('error', () => socket.destroy()), recorded: new Stream(), live };
  };
  for (const { connection, isReply, base64 } of packets) {
    const streams = connections.get(connection) ?? open();
    connections.set(connection, streams);
    const { socket, recorded, live } = streams;
    if (!isReply) {
      socket.write(base64, 'base64');
      continue;
    }
    recorded.add(Buffer.from(base64, 'base64'));
    while (live.head === null || live.responses.length < recorded.responses.length) {
      await once(socket, 'data', { signal });
    }
    assert.equal(live.status, recorded.status, String(live.body));
  }
}
