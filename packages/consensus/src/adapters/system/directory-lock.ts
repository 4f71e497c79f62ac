/**
 * An exclusive lock on a directory. Node.js has no `flock`, so the lock is a listening socket, which the kernel also
 * releases when its owner exits or crashes.
 *
 * Each contender listens on a Unix socket of its own in the directory, and then connects to all other sockets there. Of
 * two concurrent contenders at least one sees the other and backs off. A socket that refuses connections belongs to a
 * process that has ended, and is removed. Because the sockets are files, the lock works across network, PID and mount
 * namespaces, but only between processes that share a kernel.
 *
 * On Windows the lock is one named pipe per directory, which only one server can create. That variant is untested.
 */

import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdtemp, open, readdir, realpath, rm, rmdir, statfs, symlink } from 'node:fs/promises';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { StorageError } from '../../base/errors.ts';
import { systemClock, systemRandom, systemTimers } from '../../base/system/system-ports.ts';
import { BOOLEAN, DURATION, type OptionRules } from '../../base/validation.ts';
import { LOCK_PREFIX, storageFailure } from './file-io.ts';
import { fileId, isTransient, retryTransient, systemFileSystem } from './system-file-system.ts';
import { pathProblem } from './typed-path.ts';

/** Concurrent contenders may all back off, so each makes this many attempts, after random delays of up to `RETRY_MS`. */
const ATTEMPTS_MIN = 3;
const RETRY_MS = 100;

/** The longest socket path on macOS and the BSDs; Linux allows 107 bytes. Node.js may silently truncate longer ones. */
const SOCKET_PATH_BYTES_MAX = 103;

/**
 * The errors of `listen` that mean that the directory cannot be written. They are thrown even with `allowUnlocked`,
 * which is only for file systems that do not support sockets.
 */
const UNWRITABLE: readonly unknown[] = ['EACCES', 'EROFS', 'ENOSPC', 'EDQUOT'];

/** How a data directory is locked against other processes, `node:cluster` workers, worker threads and containers. */
export interface LockOptions {
  /**
   * How long to wait for another owner to release the directory, in milliseconds; `Infinity` waits without limit. Set
   * it if a new process starts before the old one stops, as in `pm2 reload`. After the timeout the call rejects with a
   * `StorageError`. Default 0.
   */
  readonly lockTimeoutMs?: number | undefined;
  /**
   * Continues without a lock if the file system does not support Unix sockets, which the lock needs. You must then
   * ensure that only one process uses the directory, because two processes would corrupt the data. A directory that is
   * locked is still rejected. Default `false`.
   */
  readonly allowUnlocked?: boolean | undefined;
}

/** The rules with which `checkOptions` checks `LockOptions`. */
export const LOCK_OPTIONS: OptionRules<LockOptions> = { lockTimeoutMs: DURATION, allowUnlocked: BOOLEAN };

/** A lock that is held until it is released or its thread exits. */
export interface DirectoryLock {
  /** The reason why the directory is not really locked; set only with `allowUnlocked`. */
  readonly warning?: string;
  /**
   * @throws StorageError if the lock no longer protects the path, because the lock's socket or the directory was
   * removed or replaced
   */
  check(): Promise<void>;
  /** Releases the lock. Idempotent. */
  release(): Promise<void>;
}

/**
 * Creates the directory if it is missing, and locks it. `signal` aborts the wait; the call rejects with its reason.
 * @throws StorageError if the directory is in use, cannot be locked or written, or is on a network file system; also
 * if it is missing, and its path is a mistake, such as an unexpanded variable
 */
export async function lockDirectory(
  path: string,
  options: LockOptions & { readonly signal?: AbortSignal | undefined } = {},
): Promise<DirectoryLock> {
  const { lockTimeoutMs = 0, allowUnlocked = false, signal } = options;
  // Normalize the path first, so that all later calls agree on it: `join` removes `..` lexically, whereas the kernel
  // would follow symbolic links first.
  const directory = resolve(path);
  const deadlineMs = systemClock.nowMs() + lockTimeoutMs;
  try {
    const problem = pathProblem(path);
    if (problem !== null) {
      throw new StorageError(`the path of the directory ${problem}`);
    }
    await systemFileSystem.makeDirectory(directory);
    await checkLocalDisk(directory);
    for (let attempt = 1; ; attempt += 1) {
      signal?.throwIfAborted();
      const lock = await retryTransient(() => tryLock(directory, allowUnlocked));
      if (lock !== null) {
        return lock;
      }
      const waitMs = deadlineMs - systemClock.nowMs();
      if (waitMs > 0) {
        await retryTransient(() => hasOwner(directory, { waitMs, signal }));
      } else if (attempt >= ATTEMPTS_MIN) {
        break;
      }
      await new Promise<void>((done) => systemTimers.setTimer(RETRY_MS * systemRandom.next(), done));
    }
  } catch (error) {
    signal?.throwIfAborted();
    throw storageFailure('lock the directory', directory, error);
  }
  throw new StorageError(
    `${directory} is in use by another process, or by another store of this one (lockTimeoutMs is ${lockTimeoutMs}). ` +
      'If that is another node, give each node a directory of its own. ' +
      'If it is a previous process that is still stopping, raise lockTimeoutMs. ' +
      'If a development server has evaluated the module again, shut the previous node down first (see docs/guide/frameworks.md). ' +
      'To run an offline tool, and in all other cases, stop that process first',
  );
}

/** True if the directory is locked. Changes nothing, and does not take the lock. */
export async function isDirectoryInUse(path: string): Promise<boolean> {
  const directory = resolve(path);
  try {
    return await retryTransient(() => hasOwner(directory));
  } catch (error) {
    throw storageFailure('check its lock', directory, error);
  }
}

/** Resolves with `null` if the directory has another owner or contender. */
async function tryLock(directory: string, allowUnlocked: boolean): Promise<DirectoryLock | null> {
  const name = `${LOCK_PREFIX}${randomBytes(8).toString('hex')}`;
  let release: () => Promise<void>;
  try {
    release = await listen(directory, name);
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (UNWRITABLE.includes(code) || isTransient(error)) {
      throw error;
    }
    if (code === 'EADDRINUSE' || (await hasOwner(directory))) {
      return null;
    }
    const problem = `cannot lock ${directory} (${message})`;
    if (!allowUnlocked) {
      const remedy = 'use another directory, or set allowUnlocked if no second process can ever use this one';
      throw new StorageError(`${problem}: ${remedy}`, error);
    }
    const warning = `${problem}; allowUnlocked is set, so make sure that no other process uses it`;
    return { warning, check: async () => undefined, release: async () => undefined };
  }
  if (process.platform === 'win32') {
    return { check: async () => undefined, release };
  }
  let lock: DirectoryLock | null = null;
  try {
    const path = join(directory, name);
    const isOnlySocket = await removeOtherSockets(directory, name);
    // Check that our own socket still exists. A contender that connected between our bind and listen calls would have
    // removed it as stale.
    const id = isOnlySocket ? await fileId(path) : null;
    lock = id === null ? null : { check: () => checkSocket(path, id), release };
    return lock;
  } finally {
    if (lock === null) {
      await release();
    }
  }
}

/** Removes the sockets of processes that have ended. Resolves with `false` if another socket is still listening. */
async function removeOtherSockets(directory: string, ownName: string): Promise<boolean> {
  for (const name of await socketNames(directory)) {
    if (name !== ownName) {
      if (await isListening(await addressOf(directory, name))) {
        return false;
      }
      await rm(join(directory, name), { force: true });
    }
  }
  return true;
}

async function checkSocket(path: string, id: string): Promise<void> {
  const currentId = await retryTransient(() => fileId(path));
  if (currentId !== id) {
    throw new StorageError(`lost the lock ${path}: it or its directory was removed or replaced while in use`);
  }
}

/**
 * Makes `hasOwner` and `isListening` wait until the owner releases the lock, `waitMs` have passed, or `signal` aborts.
 */
interface Wait {
  readonly waitMs: number;
  readonly signal?: AbortSignal | undefined;
}

async function hasOwner(directory: string, wait?: Wait): Promise<boolean> {
  for (const name of await socketNames(directory)) {
    if (await isListening(await addressOf(directory, name), wait)) {
      return true;
    }
  }
  return false;
}

async function socketNames(directory: string): Promise<readonly string[]> {
  return process.platform === 'win32'
    ? [LOCK_PREFIX]
    : (await readdir(directory)).filter((name) => name.startsWith(LOCK_PREFIX));
}

/** A path for `listen` and `connect`, valid until `close` is called. */
interface SocketAddress {
  readonly path: string;
  close(): Promise<void>;
}

async function addressOf(directory: string, name: string): Promise<SocketAddress> {
  const close = async (): Promise<void> => undefined;
  if (process.platform === 'win32') {
    const hash = createHash('sha256').update((await realpath(directory)).toLowerCase());
    return { path: `\\\\.\\pipe\\zlayer-lock-${hash.digest('hex')}`, close };
  }
  const path = join(directory, name);
  if (Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX) {
    return { path, close };
  }
  if (process.platform !== 'linux' || !existsSync('/proc/self/fd')) {
    return await linkedAddress(directory, name);
  }
  const handle = await open(directory, 'r');
  return { path: `/proc/self/fd/${handle.fd}/${name}`, close: () => handle.close() };
}

/** Returns a short address that leads through a symbolic link in a private temporary folder. */
async function linkedAddress(directory: string, name: string): Promise<SocketAddress> {
  const folder = await mkdtemp(join(tmpdir(), 'zlayer-'));
  const link = join(folder, 'link');
  const path = join(link, name);
  const close = async (): Promise<void> => {
    await rm(link, { force: true });
    await rmdir(folder);
  };
  try {
    if (Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX) {
      throw new Error(`the path of its socket exceeds ${SOCKET_PATH_BYTES_MAX} bytes, even in TMPDIR; shorten either`);
    }
    await symlink(directory, link);
    return { path, close };
  } catch (error) {
    await close();
    throw error;
  }
}

/** Resolves with a function that stops listening and removes the socket. */
async function listen(directory: string, name: string): Promise<() => Promise<void>> {
  const address = await addressOf(directory, name);
  const waiters = new Set<Socket>();
  const server = createServer((socket) => {
    waiters.add(socket);
    socket.on('close', () => waiters.delete(socket));
    socket.on('error', () => socket.destroy());
    socket.unref().resume();
  }).unref();
  try {
    // Without `exclusive`, a `node:cluster` worker asks the primary process to bind the socket.
    await once(server.listen({ path: address.path, exclusive: true }), 'listening');
  } finally {
    // Close the address now, so that its temporary link is not left behind if the process is killed.
    await address.close();
  }
  // A failed `accept` does not affect the lock.
  server.on('error', () => undefined);
  // Remove the socket by its real path, because the address that the server used may no longer be valid. If the removal
  // fails, the next owner removes the socket.
  const removeSocket = (): Promise<void> => rm(join(directory, name), { force: true }).catch(() => undefined);
  let released: Promise<void> | null = null;
  return () => {
    released ??= new Promise((closed) => server.close(closed)).then(removeSocket);
    for (const socket of waiters) {
      socket.destroy();
    }
    return released;
  };
}

/**
 * True if a server listened at `address` when the call began. Takes ownership of `address`.
 *
 * A waiter keeps one connection open instead of polling. Polling would fill the backlog of an owner that is paused, and
 * macOS then refuses connections as if the owner had ended.
 */
async function isListening(address: SocketAddress, wait?: Wait): Promise<boolean> {
  const socket = connect({ path: address.path, ...(wait?.signal && { signal: wait.signal }) });
  try {
    await once(socket, 'connect');
    if (wait !== undefined) {
      const timer = systemTimers.setTimer(wait.waitMs, () => socket.destroy());
      await once(socket.resume(), 'close').finally(() => timer.cancel());
    }
    return true;
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException;
    if (['ECONNREFUSED', 'ENOENT'].includes(code)) {
      return false;
    }
    // The owner's backlog is full, or it has just released the lock.
    if (['EAGAIN', 'ECONNRESET', 'EPIPE'].includes(code)) {
      return true;
    }
    throw error;
  } finally {
    socket.destroy();
    await address.close();
  }
}

/** The magic numbers that `statfs` reports for network file systems. The lock cannot exclude other machines there. */
const NETWORK_FILE_SYSTEMS = new Map<number, string>([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xfe534d42, 'SMB'],
  [0xff534d42, 'CIFS'],
  [0x0102_1997, '9P'],
  [0x5346414f, 'AFS'],
  [0x00c3_6400, 'Ceph'],
  [0x0bd0_0bd0, 'Lustre'],
  [0x0116_1970, 'GFS2'],
]);

/** @throws StorageError if the directory is on a network file system */
async function checkLocalDisk(directory: string): Promise<void> {
  const { type } = await statfs(directory);
  const name = NETWORK_FILE_SYSTEMS.get(type >>> 0);
  if (name !== undefined) {
    throw new StorageError(
      `${directory} is on a network file system (${name}), where locks and memory maps are unreliable; use a local disk`,
    );
  }
}
