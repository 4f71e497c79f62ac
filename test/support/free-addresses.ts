/**
 * Allocates addresses for processes that must know each other's ports before they start.
 *
 * Such a port is unused until its process starts, and again during a restart. A port that the kernel chose could be
 * given to another test meanwhile. The ports therefore lie below the kernel's ephemeral range, in blocks that each
 * belong to one process: the one that listens on the first port of the block.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:net';

const HOST = '127.0.0.1';
const FIRST_PORT = 12_000;
const BLOCK_PORTS = 100;
const BLOCKS = 200;

const ports = freePorts();

/** Returns loopback addresses that are free, and that no other call returns while this process runs. */
export async function freeAddresses(count: number): Promise<string[]> {
  const results = await Promise.all(Array.from({ length: count }, () => ports.next()));
  return results.map(({ value }) => {
    if (value === undefined) {
      throw new Error(`no port is left between ${FIRST_PORT} and ${FIRST_PORT + BLOCKS * BLOCK_PORTS}`);
    }
    return `${HOST}:${value}`;
  });
}

async function* freePorts(): AsyncGenerator<number, undefined> {
  for (let offset = 0; offset < BLOCKS; offset += 1) {
    const first = FIRST_PORT + ((process.pid + offset) % BLOCKS) * BLOCK_PORTS;
    const claim = await tryListen(first);
    if (claim === null) {
      continue;
    }
    claim.unref();
    for (let port = first + 1; port < first + BLOCK_PORTS; port += 1) {
      const probe = await tryListen(port);
      if (probe !== null) {
        await once(probe.close(), 'close');
        yield port;
      }
    }
  }
}

/** Resolves with `null` if the port is in use. */
async function tryListen(port: number): Promise<Server | null> {
  const server = createServer((socket) => socket.destroy()).listen({ port, host: HOST, exclusive: true });
  try {
    await once(server, 'listening');
    return server;
  } catch (error) {
    if (Object(error).code === 'EADDRINUSE') {
      return null;
    }
    throw error;
  }
}
