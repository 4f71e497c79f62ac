/**
 * An upper bound for replication in Node.js on this machine. The first process writes bytes and sends them to two
 * others, which also write them; a read waits for one round trip. There are no terms, checksums, codec, state or fault
 * handling.
 */
import { once } from 'node:events';
import { constants, openSync, write, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { serveRpc } from '../../shared/rpc.ts';
import { runSchedule } from '../support/fixed-rate.ts';
import { runLoad } from '../support/load.ts';
import type { MemberMethods } from './systems.ts';

/** The log file is preallocated, and overwritten from the start when it is full. */
const FILE_BYTES = 64 * 1024 * 1024;
const READ = Buffer.from('r');

let [file, offset, isWriting] = [0, 0, false];
let unwritten: Buffer[] = [];
let others: readonly string[] = [];
let isLeader = false;

/** Group commit: bytes that arrive during a write go into the next one. `onDurable` receives the size of each write. */
function store(bytes: Buffer | null, onDurable: (count: number) => void): void {
  unwritten.push(...(bytes === null ? [] : [bytes]));
  if (isWriting || unwritten.length === 0) {
    return;
  }
  const batch = Buffer.concat(unwritten);
  [unwritten, isWriting] = [[], true];
  offset = offset + batch.length > FILE_BYTES ? 0 : offset;
  write(file, batch, 0, batch.length, offset, () => {
    [offset, isWriting] = [offset + batch.length, false];
    onDurable(batch.length);
    store(null, onDurable);
  });
}

/** Acknowledges writes with the total number of durable bytes, and echoes data that starts with `READ`. */
function follow(socket: Socket): void {
  let stored = 0;
  const acknowledge = (count: number): void => {
    stored += count;
    socket.write(Buffer.from(Float64Array.of(stored).buffer));
  };
  socket.on('error', () => process.exit());
  socket.on('data', (bytes: Buffer) => (bytes[0] === READ[0] ? socket.write(bytes) : store(bytes, acknowledge)));
}

function parseAddress(address: string): { readonly host: string; readonly port: number } {
  const { hostname, port } = new URL(`tcp://${address}`);
  return { host: hostname, port: Number(port) };
}

async function connectAll(): Promise<Socket[]> {
  const sockets = others.map((address) => connect({ ...parseAddress(address), noDelay: true }));
  await Promise.all(sockets.map((socket) => once(socket, 'connect')));
  return sockets;
}

/** Batches the calls of one event-loop tick into a single call of `send`. */
function batched(send: (count: number) => Promise<void>): () => Promise<void> {
  let [count, batch]: [number, Promise<void> | null] = [0, null];
  return () => {
    count += 1;
    batch ??= new Promise<void>((resolve) => setImmediate(resolve)).then(() => {
      const sent = send(count);
      [count, batch] = [0, null];
      return sent;
    });
    return batch;
  };
}

function writer(sockets: readonly Socket[], bytes: number): () => Promise<void> {
  const stored = [0, 0, 0];
  const waiting: { readonly end: number; readonly resolve: () => void }[] = [];
  let sent = 0;
  const onStored = (member: number, count: number): void => {
    stored[member] = count;
    const [, committed = 0] = stored.toSorted((left, right) => left - right);
    while ((waiting[0]?.end ?? Number.POSITIVE_INFINITY) <= committed) {
      waiting.shift()?.resolve();
    }
  };
  for (const [at, socket] of sockets.entries()) {
    socket.on('data', (acks: Buffer) => onStored(at + 1, acks.readDoubleLE(acks.length - 8)));
  }
  return batched((count) => {
    const batch = Buffer.alloc(count * bytes, 'w');
    for (const socket of sockets) {
      socket.write(batch);
    }
    store(batch, (written) => onStored(0, (stored[0] ?? 0) + written));
    sent += batch.length;
    return new Promise((resolve) => waiting.push({ end: sent, resolve }));
  });
}

function reader([socket]: readonly Socket[]): () => Promise<void> {
  const waiting: (() => void)[] = [];
  socket?.on('data', ({ length }: Buffer) => waiting.splice(0, length).map((resolve) => resolve()));
  return batched(() => {
    socket?.write(READ);
    return new Promise((resolve) => waiting.push(resolve));
  });
}

let writeBatcher: (() => Promise<void>) | null = null;
let readBatcher: (() => Promise<void>) | null = null;

serveRpc<Omit<MemberMethods, 'offer' | 'propose-until-done'>>({
  async start({ nodeId, directory, addresses }) {
    const path = join(directory, 'log');
    writeFileSync(path, Buffer.alloc(FILE_BYTES), { flush: true });
    file = openSync(path, constants.O_WRONLY | constants.O_DSYNC);
    [isLeader, others] = [nodeId === 1, addresses.slice(1)];
    const address = addresses[nodeId - 1] ?? '';
    await once(createServer({ noDelay: true }, follow).listen(parseAddress(address)), 'listening');
    return { address };
  },
  async propose({ bytes, load }) {
    writeBatcher ??= writer(await connectAll(), bytes);
    return await runLoad(writeBatcher, load);
  },
  async read({ load }) {
    readBatcher ??= reader(await connectAll());
    return await runLoad(readBatcher, load);
  },
  async 'propose-on-schedule'({ bytes, schedule }) {
    writeBatcher ??= writer(await connectAll(), bytes);
    return await runSchedule(writeBatcher, schedule);
  },
  async 'read-on-schedule'({ schedule }) {
    readBatcher ??= reader(await connectAll());
    return await runSchedule(readBatcher, schedule);
  },
  async status() {
    const { user, system } = process.cpuUsage();
    return { isLeader, term: 1, cpuUs: user + system };
  },
});
