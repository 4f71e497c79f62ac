/** A TCP proxy in front of one node. It applies the condition of each link to the connections from that peer. */

import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { CLEAR, type LinkCondition } from './link.ts';

/** Above this many queued bytes the sender is paused, as with a full socket buffer. */
const HELD_BYTES_MAX = 256 * 1024;

export interface PumpOptions {
  readonly from: Socket;
  readonly to: Socket;
  readonly condition: () => LinkCondition;
  /** Returns a number in [0, 1). */
  readonly random: () => number;
}

interface Chunk {
  readonly dueMs: number;
  readonly bytes: Buffer;
}

/** Forwards bytes from one socket to another in order, with the delay and stalls of the link. */
class Pump {
  readonly #options: PumpOptions;
  readonly #held: Chunk[] = [];
  #heldBytes = 0;
  #lastDueMs = 0;
  #stalledUntilMs = 0;
  #end: 'open' | 'ended' | 'broken' = 'open';
  #timer: NodeJS.Timeout | null = null;

  constructor(options: PumpOptions) {
    this.#options = options;
    const { from, to } = options;
    from.on('data', (bytes: Buffer) => this.push(bytes));
    from.on('end', () => this.#finish('ended'));
    from.on('close', (hadError) => this.#finish(hadError ? 'broken' : 'ended'));
    to.on('drain', () => this.flush());
  }

  push(bytes: Buffer): void {
    if (this.#options.to.destroyed) {
      return;
    }
    const { delayMs, jitterMs } = this.#options.condition();
    this.#lastDueMs = Math.max(this.#lastDueMs, performance.now() + delayMs + jitterMs * this.#options.random());
    this.#held.push({ dueMs: this.#lastDueMs, bytes });
    this.#heldBytes += bytes.byteLength;
    if (this.#heldBytes > HELD_BYTES_MAX) {
      this.#options.from.pause();
    }
    this.flush();
  }

  stall(ms: number): void {
    this.#stalledUntilMs = performance.now() + ms;
  }

  /** Forwards the chunks that are due. Call it whenever the condition of the link changes. */
  flush(): void {
    if (this.#timer !== null) {
      clearTimeout(this.#timer);
    }
    this.#timer = null;
    const { from, to, condition } = this.#options;
    if (condition().isCut || to.writableNeedDrain || to.destroyed) {
      return;
    }
    const nowMs = performance.now();
    for (let chunk = this.#held[0]; chunk !== undefined; chunk = this.#held[0]) {
      const dueMs = Math.max(chunk.dueMs, this.#stalledUntilMs);
      if (dueMs > nowMs) {
        this.#timer = setTimeout(() => this.flush(), dueMs - nowMs);
        return;
      }
      this.#held.shift();
      this.#heldBytes -= chunk.bytes.byteLength;
      if (!to.write(chunk.bytes)) {
        return;
      }
    }
    if (from.isPaused()) {
      from.resume();
    }
    if (this.#end === 'ended') {
      to.end();
    } else if (this.#end === 'broken') {
      to.destroy();
    }
  }

  /** Forwards the close after all queued bytes. A cut link delays the close too. */
  #finish(end: 'ended' | 'broken'): void {
    if (this.#end !== 'broken') {
      this.#end = end;
    }
    this.flush();
  }

  close(): void {
    if (this.#timer !== null) {
      clearTimeout(this.#timer);
    }
    this.#timer = null;
    this.#held.length = 0;
  }
}

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

export interface LinkProxyOptions {
  /** The slot of the node behind the proxy. */
  readonly slot: number;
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
function slotOfNode(nodeId: number): number | null {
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
  #inbound: ReadonlyMap<number, LinkCondition> = new Map();
  #outbound: ReadonlyMap<number, LinkCondition> = new Map();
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
    this.#chance = setInterval(() => this.#injectRandomFaults(), CHANCE_MS);
    // Safe: the server listens on a TCP port.
    return (this.#server.address() as AddressInfo).port;
  }

  /** Sets the address of the node. Connections to its previous process close on their own. */
  setTarget(target: Endpoint): void {
    this.#target = target;
  }

  /** Sets the conditions of the links to and from the node, by peer slot. Omitted links are unimpaired. */
  setLinks(inbound: ReadonlyMap<number, LinkCondition>, outbound: ReadonlyMap<number, LinkCondition>): void {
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
    this.#track(socket);
    let head = Buffer.alloc(0);
    const onData = (chunk: Buffer): void => {
      head = Buffer.concat([head, chunk]);
      const isComplete = head.includes('\r\n\r\n');
      if (!isComplete && head.byteLength < HEAD_BYTES_MAX) {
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
    this.#track(target);
    const { random } = this.#options;
    const from = senderIn(head);
    const inbound = (): LinkCondition => this.#inboundOf(connection);
    const outbound = (): LinkCondition => this.#outboundOf(connection);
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

  #inboundOf({ from }: Connection): LinkCondition {
    return (from === null ? undefined : this.#inbound.get(from)) ?? CLEAR;
  }

  #outboundOf({ from }: Connection): LinkCondition {
    return (from === null ? undefined : this.#outbound.get(from)) ?? CLEAR;
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => undefined);
    socket.once('close', () => this.#sockets.delete(socket));
  }

  #injectRandomFaults(): void {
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
  return sender === undefined ? null : slotOfNode(Number(sender));
}
