/** Keeps a second process out of a directory, with nothing but what Node.js has. */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { open, readdir, rm } from 'node:fs/promises';
import type { Server } from 'node:net';
import { connect, createServer } from 'node:net';
import { join, resolve } from 'node:path';
import { StorageError } from '../errors.ts';
import { storageFailure } from '../ports/storage-failure.ts';
import { checkLocalDisk } from './local-disk.ts';
import { systemFileSystem } from './system-file-system.ts';
import { systemTimers } from './system-ports.ts';

const PREFIX = 'lock.';
const ATTEMPTS = 3;
/** Somebody may only have looked whether the directory is free. */
const RETRY_MS = 50;

/** Nothing else could be written there either. */
const UNWRITABLE: readonly unknown[] = ['EACCES', 'EROFS', 'ENOSPC', 'EDQUOT'];

/** The directory is ours until it is released, or the process ends, however it ends. */
export interface DirectoryLock {
  /** Why nothing keeps others out; absent when something does. */
  readonly warning?: string;
  /** Safe to call twice. */
  release(): Promise<void>;
}

/**
 * Makes the directory if need be. Each process listens on a socket of its own in it, and then looks whether another one
 * answers: of two that come at the same time at least one sees the other. The system closes the socket of a process that
 * ended; what is left of it is removed by the next one.
 *
 * It holds between all stores and processes of one machine, containers that share the directory included.
 * @throws StorageError when somebody else has the directory, it can't be written, or is on a network file system
 */
export async function lockDirectory(path: string): Promise<DirectoryLock> {
  // As whoever joins names to it does: the system would follow links before it goes up.
  const directory = resolve(path);
  let lock: DirectoryLock | null;
  try {
    await systemFileSystem.makeDirectory(directory);
    await checkLocalDisk(directory);
    lock = await tryLock(directory);
  } catch (error) {
    throw storageFailure('lock the directory', directory, error);
  }
  if (lock !== null) {
    return lock;
  }
  throw new StorageError(
    `${directory} is in use by another process, or by another store of this one: stop that first; every node needs a directory of its own`,
  );
}

/** Does somebody have the directory? Changes nothing, and keeps nobody out. */
export async function isDirectoryInUse(path: string): Promise<boolean> {
  const directory = resolve(path);
  try {
    const place = await SocketPlace.open(directory);
    try {
      return await place.isAnswering();
    } finally {
      await place.close();
    }
  } catch (error) {
    throw storageFailure('look who uses it', directory, error);
  }
}

async function tryLock(directory: string): Promise<DirectoryLock | null> {
  for (let attempt = 1; attempt <= ATTEMPTS; attempt += 1) {
    const place = await SocketPlace.open(directory);
    const own = await place.listen(`${PREFIX}${randomUUID()}`);
    if (typeof own === 'string') {
      await place.close();
      const warning = `nothing keeps a second process out of ${directory}, see to it that there is none: ${own}`;
      return { warning, release: async () => undefined };
    }
    if (await place.isOnlyFor(own.name)) {
      return new HeldLock(place, own.server);
    }
    await new HeldLock(place, own.server).release();
    if (attempt < ATTEMPTS) {
      await new Promise<void>((resolve) => systemTimers.setTimer(RETRY_MS * attempt, resolve));
    }
  }
  return null;
}

class HeldLock implements DirectoryLock {
  readonly #place: SocketPlace;
  readonly #server: Server;
  #released: Promise<void> | null = null;

  constructor(place: SocketPlace, server: Server) {
    this.#place = place;
    this.#server = server;
  }

  release(): Promise<void> {
    // Closing removes the socket, too.
    this.#released ??= new Promise<void>((resolve) => this.#server.close(() => resolve())).then(() =>
      this.#place.close(),
    );
    return this.#released;
  }
}

/** The sockets in a directory. Their paths have at most about 100 bytes; on Linux a descriptor stands for the directory. */
class SocketPlace {
  readonly #directory: string;
  readonly #short: string;
  readonly #close: () => Promise<void>;

  private constructor(directory: string, short: string, close: () => Promise<void>) {
    this.#directory = directory;
    this.#short = short;
    this.#close = close;
  }

  static async open(directory: string): Promise<SocketPlace> {
    if (process.platform !== 'linux' || !existsSync('/proc/self/fd')) {
      return new SocketPlace(directory, directory, async () => undefined);
    }
    const handle = await open(directory, 'r');
    return new SocketPlace(directory, `/proc/self/fd/${handle.fd}`, () => handle.close());
  }

  async close(): Promise<void> {
    await this.#close();
  }

  /** The server, or why there can be none. */
  async listen(name: string): Promise<{ readonly name: string; readonly server: Server } | string> {
    if (process.platform === 'win32') {
      return 'this system has no sockets in directories';
    }
    const server = createServer((socket) => socket.destroy());
    server.unref();
    return await new Promise((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) =>
        UNWRITABLE.includes(error.code) ? reject(error) : resolve(error.message),
      );
      server.listen(join(this.#short, name), () => resolve({ name, server }));
    });
  }

  /** Does anybody answer? */
  async isAnswering(): Promise<boolean> {
    for (const name of await this.#names()) {
      if (!isDead(await this.#ask(name))) {
        return true;
      }
    }
    return false;
  }

  /** Does nobody else answer? Removes what is left of processes that ended. */
  async isOnlyFor(own: string): Promise<boolean> {
    for (const name of await this.#names()) {
      if (name === own) {
        continue;
      }
      const failure = await this.#ask(name);
      if (failure?.code === 'EACCES') {
        throw failure;
      }
      if (!isDead(failure)) {
        return false;
      }
      await rm(join(this.#directory, name), { force: true });
    }
    // A process that looked before this one listened took it for a process that ended.
    return (await this.#names()).includes(own);
  }

  async #names(): Promise<readonly string[]> {
    return (await readdir(this.#directory)).filter((name) => name.startsWith(PREFIX));
  }

  /** Resolves with why nobody answered, or `null`. */
  async #ask(name: string): Promise<NodeJS.ErrnoException | null> {
    return await new Promise((resolved) => {
      const socket = connect(join(this.#short, name), () => {
        socket.destroy();
        resolved(null);
      });
      socket.once('error', resolved);
    });
  }
}

function isDead(failure: NodeJS.ErrnoException | null): boolean {
  return failure?.code === 'ECONNREFUSED' || failure?.code === 'ENOENT';
}
