/** A node behind a proxy, and peers that talk to it: for the tests of the proxy. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { CLEAR, type LineCondition } from '../../chaos/network/line.ts';
import { LinkProxy } from '../../chaos/network/link-proxy.ts';

const HOST = '127.0.0.1';

/** An echo server behind a proxy in slot 0. */
export class NodeBehindProxy {
  readonly proxy: LinkProxy = new LinkProxy({ place: 0, random: () => 0 });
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
  setLines(place: number, inbound: Partial<LineCondition>, outbound: Partial<LineCondition> = {}): void {
    this.proxy.setLines(new Map([[place, { ...CLEAR, ...inbound }]]), new Map([[place, { ...CLEAR, ...outbound }]]));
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

export class Peer {
  readonly socket: Socket;
  heard = '';

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on('data', (bytes) => {
      this.heard += bytes.toString();
    });
  }

  send(text: string): void {
    this.socket.write(text);
  }

  /** Resolves when this text has been echoed. */
  async hears(text: string): Promise<void> {
    while (!this.heard.includes(text)) {
      await once(this.socket, 'data');
    }
  }
}
