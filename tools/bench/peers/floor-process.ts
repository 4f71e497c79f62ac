/**
 * What Node.js and this machine allow at best: the first process writes bytes and sends them to two others that write
 * them too, and a read waits for one round trip. No terms, checksums, codec or state, and no regard for failures.
 */
import { once } from 'node:events';
import { constants, openSync, write, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { serveRpc } from '../../shared/rpc.ts';
import { runLoad } from '../support/load.ts';
import type { MemberCommands } from './systems.ts';

/** Written ahead, and from its beginning again when it is full. */
const FILE_BYTES = 64 * 1024 * 1024;
const READ = Buffer.from('r');

let [file, offset, isWriting] = [0, 0, false];
let unwritten: Buffer[] = [];
let others: readonly string[] = [];
let isLeader = false;

/** `onDurable` gets the bytes of each write; what comes meanwhile goes into the next one. */
function store(bytes: Buffer | null, onDurable: (count: number) => void): void {
  unwritten.push(...(bytes === null ? [] : [bytes]));
  if (isWriting || unwritten.length === 0) {
    return;
  }
  const group = Buffer.concat(unwritten);
  [unwritten, isWriting] = [[], true];
  offset = offset + group.length > FILE_BYTES ? 0 : offset;
  write(file, group, 0, group.length, offset, () => {
    [offset, isWriting] = [offset + group.length, false];
    onDurable(group.length);
    store(null, onDurable);
  });
}

/** Answers with how many bytes it has stored; a connection that begins with `READ` gets back what it sends. */
function follow(socket: Socket): void {
  let stored = 0;
  const acknowledge = (count: number): void => {
    stored += count;
    socket.write(Buffer.from(Float64Array.of(stored).buffer));
  };
  socket.on('error', () => process.exit());
  socket.on('data', (bytes: Buffer) => (bytes[0] === READ[0] ? socket.write(bytes) : store(bytes, acknowledge)));
}

function placeOf(address: string): { readonly host: string; readonly port: number } {
  const { hostname, port } = new URL(`tcp://${address}`);
  return { host: hostname, port: Number(port) };
}

async function lines(): Promise<Socket[]> {
  const sockets = others.map((address) => connect({ ...placeOf(address), noDelay: true }));
  await Promise.all(sockets.map((socket) => once(socket, 'connect')));
  return sockets;
}

/** The calls of a turn are one group, and share what `send` returns. */
function inGroups(send: (count: number) => Promise<void>): () => Promise<void> {
  let [count, group]: [number, Promise<void> | null] = [0, null];
  return () => {
    count += 1;
    group ??= new Promise<void>((resolve) => setImmediate(resolve)).then(() => {
      const sent = send(count);
      [count, group] = [0, null];
      return sent;
    });
    return group;
  };
}

function writer(sockets: readonly Socket[], bytes: number): () => Promise<void> {
  const stored = [0, 0, 0];
  const waiting: { readonly end: number; readonly resolve: () => void }[] = [];
  let sent = 0;
  const note = (member: number, count: number): void => {
    stored[member] = count;
    const [, committed = 0] = stored.toSorted((left, right) => left - right);
    while ((waiting[0]?.end ?? Number.POSITIVE_INFINITY) <= committed) {
      waiting.shift()?.resolve();
    }
  };
  for (const [at, socket] of sockets.entries()) {
    socket.on('data', (answers: Buffer) => note(at + 1, answers.readDoubleLE(answers.length - 8)));
  }
  return inGroups((count) => {
    const group = Buffer.alloc(count * bytes, 'w');
    for (const socket of sockets) {
      socket.write(group);
    }
    store(group, (written) => note(0, (stored[0] ?? 0) + written));
    sent += group.length;
    return new Promise((resolve) => waiting.push({ end: sent, resolve }));
  });
}

function reader([socket]: readonly Socket[]): () => Promise<void> {
  const waiting: (() => void)[] = [];
  socket?.on('data', ({ length }: Buffer) => waiting.splice(0, length).map((resolve) => resolve()));
  return inGroups(() => {
    socket?.write(READ);
    return new Promise((resolve) => waiting.push(resolve));
  });
}

let proposer: (() => Promise<void>) | null = null;
let asker: (() => Promise<void>) | null = null;

serveRpc<Omit<MemberCommands, 'offer' | 'propose-until-done'>>({
  async start({ nodeId, directory, addresses }) {
    const path = join(directory, 'log');
    writeFileSync(path, Buffer.alloc(FILE_BYTES), { flush: true });
    file = openSync(path, constants.O_WRONLY | constants.O_DSYNC);
    [isLeader, others] = [nodeId === 1, addresses.slice(1)];
    const address = addresses[nodeId - 1] ?? '';
    await once(createServer({ noDelay: true }, follow).listen(placeOf(address)), 'listening');
    return { address, startMs: 0 };
  },
  async propose({ bytes, load }) {
    proposer ??= writer(await lines(), bytes);
    return await runLoad(proposer, load);
  },
  async read({ load }) {
    asker ??= reader(await lines());
    return await runLoad(asker, load);
  },
  async status() {
    const { user, system } = process.cpuUsage();
    return { isLeader, term: 1, cpuUs: user + system };
  },
});
