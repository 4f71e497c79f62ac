/** A TCP proxy in front of one node. It applies the condition of each link to the connections from that peer. */
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { CLEAR, type LineCondition } from './line.ts';
import { Pump } from './pump.ts';

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

export interface LinkProxyOptions {
  /** The slot of the node behind the proxy. */
  readonly place: number;
  /** Returns a number in [0, 1). */
  readonly random: () => number;
}

export interface LinkProxyCounts {
  readonly connections: number;
  readonly stalls: number;
  readonly resets: number;
}

/**
 * The header that identifies the sender. All requests on a connection come from one node, but the first may be a
 * handshake, which lacks the header. The connection is unimpaired until the sender is known.
 */
const SENDER = /^x-zlayer-from: *(\d+)/im;

const HEAD_BYTES_MAX = 64 * 1024;

/** The interval at which random stalls and resets are drawn. */
const CHANCE_MS = 100;
const CHANCES_PER_MINUTE = 60_000 / CHANCE_MS;

/** The minimum and maximum duration of a stall. */
const STALL_MS = [200, 2500] as const;

/** Higher IDs belong to clients, whose connections are never impaired. */
const NODE_ID_MAX = 1_000_000;

/** Returns the slot of a node, or `null` for a client. Successive nodes in a slot have IDs 10 apart. */
function placeOfNode(nodeId: number): number | null {
  return nodeId > NODE_ID_MAX ? null : (nodeId - 1) % 10;
}

interface Connection {
  /** The slot of the sender, or `null` while it is unknown. */
  from: number | null;
  readonly sockets: readonly [Socket, Socket];
  readonly pumps: readonly [Pump, Pump];
}

export class LinkProxy {
  readonly #options: LinkProxyOptions;
  readonly #server: Server;
  readonly #connections = new Set<Connection>();
  readonly #sockets = new Set<Socket>();
  #inbound: ReadonlyMap<number, LineCondition> = new Map();
  #outbound: ReadonlyMap<number, LineCondition> = new Map();
  #target: Endpoint | null = null;
  #chance: NodeJS.Timeout | null = null;
  #counts: LinkProxyCounts = { connections: 0, stalls: 0, resets: 0 };

  constructor(options: LinkProxyOptions) {
    this.#options = options;
    this.#server = createServer({ allowHalfOpen: true }, (socket) => this.#accept(socket));
  }

  get counts(): LinkProxyCounts {
    return this.#counts;
  }

  /** Resolves with the port. */
  async listen({ host, port }: Endpoint): Promise<number> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(port, host, resolve);
    });
    this.#chance = setInterval(() => this.#tryLuck(), CHANCE_MS);
    // Safe: the server listens on a TCP port.
    return (this.#server.address() as AddressInfo).port;
  }

  /** Sets the address of the node. Connections to its previous process close on their own. */
  setTarget(target: Endpoint): void {
    this.#target = target;
  }

  /** Sets the conditions of the links to and from the node, by peer slot. Omitted links are unimpaired. */
  setLines(inbound: ReadonlyMap<number, LineCondition>, outbound: ReadonlyMap<number, LineCondition>): void {
    this.#inbound = inbound;
    this.#outbound = outbound;
    for (const { pumps } of this.#connections) {
      for (const pump of pumps) {
        pump.flush();
      }
    }
  }

  async close(): Promise<void> {
    if (this.#chance !== null) {
      clearInterval(this.#chance);
    }
    for (const socket of this.#sockets) {
      socket.destroy();
    }
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  /** Buffers the first request head, which identifies the sender. */
  #accept(socket: Socket): void {
    this.#keep(socket);
    let head = Buffer.alloc(0);
    const onData = (chunk: Buffer): void => {
      head = Buffer.concat([head, chunk]);
      const isWhole = head.includes('\r\n\r\n');
      if (!isWhole && head.byteLength < HEAD_BYTES_MAX) {
        return;
      }
      socket.off('data', onData);
      socket.pause();
      this.#join(socket, head);
    };
    socket.on('data', onData);
  }

  #join(socket: Socket, head: Buffer): void {
    if (this.#target === null) {
      socket.resetAndDestroy();
      return;
    }
    const target = connect({ ...this.#target, allowHalfOpen: true });
    this.#keep(target);
    const { random } = this.#options;
    const from = senderIn(head);
    const inbound = (): LineCondition => this.#inboundOf(connection);
    const outbound = (): LineCondition => this.#outboundOf(connection);
    const pumps = [
      new Pump({ from: socket, to: target, condition: inbound, random }),
      new Pump({ from: target, to: socket, condition: outbound, random }),
    ] as const;
    const connection: Connection = { from, sockets: [socket, target], pumps };
    this.#connections.add(connection);
    this.#counts = { ...this.#counts, connections: this.#counts.connections + 1 };
    socket.on('data', (chunk: Buffer) => {
      connection.from ??= senderIn(chunk);
    });
    for (const end of connection.sockets) {
      end.once('close', () => this.#dropIfOver(connection));
    }
    pumps[0].push(head);
    socket.resume();
  }

  #dropIfOver(connection: Connection): void {
    if (!connection.sockets.every(({ destroyed }) => destroyed)) {
      return;
    }
    this.#connections.delete(connection);
    for (const pump of connection.pumps) {
      pump.close();
    }
  }

  #inboundOf({ from }: Connection): LineCondition {
    return (from === null ? undefined : this.#inbound.get(from)) ?? CLEAR;
  }

  #outboundOf({ from }: Connection): LineCondition {
    return (from === null ? undefined : this.#outbound.get(from)) ?? CLEAR;
  }

  #keep(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => undefined);
    socket.once('close', () => this.#sockets.delete(socket));
  }

  #tryLuck(): void {
    const { random } = this.#options;
    for (const connection of this.#connections) {
      const { pumps, sockets } = connection;
      const conditions = [this.#inboundOf(connection), this.#outboundOf(connection)] as const;
      for (const [index, { stallsPerMinute }] of conditions.entries()) {
        if (random() >= stallsPerMinute / CHANCES_PER_MINUTE) {
          continue;
        }
        pumps[index]?.stall(STALL_MS[0] + random() * (STALL_MS[1] - STALL_MS[0]));
        this.#counts = { ...this.#counts, stalls: this.#counts.stalls + 1 };
      }
      if (random() >= conditions[0].resetsPerMinute / CHANCES_PER_MINUTE) {
        continue;
      }
      this.#counts = { ...this.#counts, resets: this.#counts.resets + 1 };
      for (const socket of sockets) {
        socket.resetAndDestroy();
      }
    }
  }
}

function senderIn(bytes: Buffer): number | null {
  const [, sender] = SENDER.exec(bytes.toString('latin1')) ?? [];
  return sender === undefined ? null : placeOfNode(Number(sender));
}
