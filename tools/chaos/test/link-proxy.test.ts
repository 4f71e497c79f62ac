import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { describe, test } from 'node:test';
import { CLEAR, type LinkCondition } from '../network/link.ts';
import { LinkProxy } from '../network/link-proxy.ts';

const HOST = '127.0.0.1';

/** An echo server behind a proxy in slot 0. */
class NodeBehindProxy {
  readonly proxy: LinkProxy = new LinkProxy({ slot: 0, random: () => 0 });
  /** Everything received so far, on all connections. */
  received = '';
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #port = 0;

  constructor() {
    this.#server = createServer((socket) => {
      this.#keep(socket);
      socket.on('data', (bytes) => {
        this.received += bytes.toString();
        socket.write(bytes);
      });
    });
  }

  async open(): Promise<void> {
    this.#server.listen(0, HOST);
    await once(this.#server, 'listening');
    this.#port = await this.proxy.listen({ host: HOST, port: 0 });
    // Safe: the server listens on a TCP port.
    const { port } = this.#server.address() as AddressInfo;
    this.proxy.setTarget({ host: HOST, port });
  }

  /** Sets the conditions of the links from and to this slot. All other links become unimpaired. */
  setLinks(slot: number, inbound: Partial<LinkCondition>, outbound: Partial<LinkCondition> = {}): void {
    this.proxy.setLinks(new Map([[slot, { ...CLEAR, ...inbound }]]), new Map([[slot, { ...CLEAR, ...outbound }]]));
  }

  /** Opens a connection that identifies itself as this node. */
  async connect(nodeId: number): Promise<Peer> {
    return await this.begin(`GET /raft/stream HTTP/1.1\r\nX-Zlayer-From: ${nodeId}\r\nUpgrade: test\r\n\r\n`);
  }

  /** Opens a connection and sends this text. */
  async begin(text: string): Promise<Peer> {
    const socket = connect(this.#port, HOST);
    this.#keep(socket);
    await once(socket, 'connect');
    const peer = new Peer(socket);
    peer.send(text);
    return peer;
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) {
      socket.destroy();
    }
    await this.proxy.close();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  #keep(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => undefined);
  }
}

class Peer {
  readonly socket: Socket;
  echoed = '';

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on('data', (bytes) => {
      this.echoed += bytes.toString();
    });
  }

  send(text: string): void {
    this.socket.write(text);
  }

  /** Resolves when this text has been echoed. */
  async waitForEcho(text: string): Promise<void> {
    while (!this.echoed.includes(text)) {
      await once(this.socket, 'data');
    }
  }
}

async function withNode(run: (node: NodeBehindProxy) => Promise<void>): Promise<void> {
  const node = new NodeBehindProxy();
  try {
    await node.open();
    await run(node);
  } finally {
    await node.close();
  }
}

/** Makes three round trips as another node, which gives undelayed bytes enough time to arrive. */
async function roundTrips(node: NodeBehindProxy, nodeId: number): Promise<void> {
  const other = await node.connect(nodeId);
  for (const text of ['one', 'two', 'three']) {
    other.send(text);
    await other.waitForEcho(text);
  }
}

describe('LinkProxy', { timeout: 30_000 }, () => {
  test('forwards bytes in both directions on an unimpaired link', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('hello');
      await peer.waitForEcho('hello');
      assert.match(node.received, /X-Zlayer-From: 2\r\n/);
    });
  });

  test('holds back bytes on a cut link until it heals, without affecting other links', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('before');
      await peer.waitForEcho('before');
      node.setLinks(1, { isCut: true });
      peer.send('during');
      await roundTrips(node, 3);
      assert.ok(!node.received.includes('during'));
      node.setLinks(1, {});
      await peer.waitForEcho('during');
    });
  });

  test('cuts a link in one direction only', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      node.setLinks(1, {}, { isCut: true });
      peer.send('lost on the way back');
      await roundTrips(node, 3);
      assert.match(node.received, /lost on the way back/);
      assert.equal(peer.echoed.includes('lost on the way back'), false);
    });
  });

  test('applies the condition of a slot to later nodes in that slot', async () => {
    await withNode(async (node) => {
      node.setLinks(1, { isCut: true });
      await node.connect(22);
      await roundTrips(node, 13);
      assert.equal(node.received.includes('X-Zlayer-From: 22'), false);
      assert.match(node.received, /X-Zlayer-From: 13/);
    });
  });

  test('delays both directions and preserves order', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('ready');
      await peer.waitForEcho('ready');
      node.setLinks(1, { delayMs: 60, jitterMs: 20 }, { delayMs: 40 });
      const startedMs = performance.now();
      for (const text of ['a', 'b', 'c']) {
        peer.send(text);
      }
      await peer.waitForEcho('abc');
      assert.ok(performance.now() - startedMs >= 99);
    });
  });

  test('resumes a connection after a stall', async (t) => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('ready');
      await peer.waitForEcho('ready');
      node.setLinks(1, { stallsPerMinute: 600 });
      // At this rate, each stall begins before the previous one ends, so nothing would be echoed meanwhile.
      await t.waitFor(() => assert.ok(node.proxy.counts.stalls > 0), { timeout: 20_000 });
      node.setLinks(1, {});
      peer.send('after the stall');
      await peer.waitForEcho('after the stall');
    });
  });

  test('resets a connection', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      node.setLinks(1, { resetsPerMinute: 600 });
      const [error] = await once(peer.socket, 'error');
      assert.equal(error.code, 'ECONNRESET');
      assert.equal(node.proxy.counts.resets, 1);
    });
  });

  test('forwards a handshake that does not identify its sender', async () => {
    await withNode(async (node) => {
      node.setLinks(1, { isCut: true });
      const unknownId = await node.begin('POST /raft/handshake HTTP/1.1\r\ncontent-length: 0\r\n\r\n');
      await unknownId.waitForEcho('handshake');
      assert.match(node.received, /handshake/);
    });
  });
});
