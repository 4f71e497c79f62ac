/** The real file system. */

import { fdatasync, write } from 'node:fs';
import { constants, type FileHandle, mkdir, open, readdir, rename, rm, stat, statfs } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { FileSystem, OpenFile } from '../ports/file-system.ts';
import { isMissing } from '../storage/file-io.ts';
import { systemClock, systemTimers } from './system-ports.ts';

/**
 * Files through Node.js's thread pool.
 *
 * On Windows a directory can't be synced: `syncDirectory` does nothing there, and whether a rename outlives a power
 * failure is up to the file system (NTFS journals it).
 */
export const systemFileSystem: FileSystem = systemFileSystemWith(retryTransient);

/** `retry` wraps every call that changes nothing if it fails, and no write or sync. */
export function systemFileSystemWith(retry: Retry): FileSystem {
  const openFile = async (path: string, flags: number): Promise<OpenFile> =>
    new SystemFile(await retry(() => open(path, flags, 0o666)), retry);
  return Object.freeze({
    makeDirectory: (path: string) => makeDirectory(resolve(path), retry),
    list: async (path: string) => (await retry(() => readdir(path))).sort(),
    exists: async (path: string) => (await retry(() => fileId(path))) !== null,
    openForReading: (path: string) => openFile(path, constants.O_RDONLY),
    openForWriting: (path: string) => openFile(path, constants.O_RDWR | constants.O_CREAT),
    openForDurableWriting: (path: string) => openForDurableWriting(path, retry),
    rename: (from: string, to: string) => retry(() => rename(from, to)),
    remove: (path: string) => retry(() => rm(path, { recursive: true, force: true })),
    freeBytes: (path: string) => retry(() => freeBytes(path)),
    syncDirectory: (path: string) => syncDirectory(path, retry),
  });
}

/**
 * One level after the other, each durable before the next is made: so whatever directory exists has its parents on the
 * disk, and only its own name may still have to be brought there.
 */
async function makeDirectory(path: string, retry: Retry): Promise<void> {
  const parent = dirname(path);
  if (await retry(() => tryMakeOne(path))) {
    await syncDirectory(parent, retry);
  } else if (await retry(() => isDirectory(path))) {
    await syncNameOfOther(parent, retry);
  } else {
    if (parent !== path) {
      await makeDirectory(parent, retry);
    }
    // Another process that is about to contend for the lock may have created it by now.
    await retry(() => mkdir(path, { recursive: true }));
    await syncDirectory(parent, retry);
  }
}

/** `false` when there is something of that name already, or no directory that could hold it. */
async function tryMakeOne(path: string): Promise<boolean> {
  try {
    await mkdir(path);
    return true;
  } catch (error) {
    if (['EEXIST', 'ENOENT'].includes(codeOf(error))) {
      return false;
    }
    throw error;
  }
}

/** @throws `ENOTDIR` when there is something else */
async function isDirectory(path: string): Promise<boolean> {
  const stats = await stat(path).catch((error: unknown) => {
    if (codeOf(error) === 'ENOENT') {
      return null;
    }
    throw error;
  });
  if (stats === null || stats.isDirectory()) {
    return stats !== null;
  }
  throw Object.assign(new Error(`ENOTDIR: not a directory: '${path}'`), { code: 'ENOTDIR', path });
}

/** The maker of a directory in a place that this process may not look at has seen to its name. */
async function syncNameOfOther(parent: string, retry: Retry): Promise<void> {
  try {
    await syncDirectory(parent, retry);
  } catch (error) {
    if (!['EACCES', 'EPERM'].includes(codeOf(error))) {
      throw error;
    }
  }
}

/** Without what is kept for the superuser. */
async function freeBytes(path: string): Promise<number> {
  const { bavail, bsize } = await statfs(path);
  return bavail * bsize;
}

async function syncDirectory(path: string, retry: Retry): Promise<void> {
  try {
    const handle = await retry(() => open(path, 'r'));
    try {
      await handle.sync();
    } finally {
      await handle.close();
    }
  } catch (error) {
    if (!isUnsyncableDirectory(error, process.platform)) {
      throw error;
    }
  }
}

/** Windows neither opens a directory as a file nor syncs what is open for reading. */
export function isUnsyncableDirectory(error: unknown, platform: NodeJS.Platform): boolean {
  return platform === 'win32' && ['EPERM', 'EISDIR', 'EACCES'].includes(codeOf(error));
}

function codeOf(error: unknown): string {
  return error instanceof Error && 'code' in error ? String(error.code) : '';
}

/** A file of the real file system, open. */

/** Closing waits for calls under way: no other file can get the descriptor while one of them uses it. */
export class SystemFile implements OpenFile {
  readonly #handle: FileHandle;
  readonly #retry: Retry;

  constructor(handle: FileHandle, retry: Retry) {
    this.#handle = handle;
    this.#retry = retry;
  }

  async sizeBytes(): Promise<number> {
    return (await this.#retry(() => this.#handle.stat())).size;
  }

  async read(position: number, length: number): Promise<Uint8Array> {
    const { buffer, byteOffset } = Buffer.allocUnsafeSlow(length);
    const bytes = new Uint8Array(buffer, byteOffset, length);
    let filled = 0;
    while (filled < length) {
      const { bytesRead } = await this.#retry(() =>
        this.#handle.read(bytes, filled, length - filled, position + filled),
      );
      if (bytesRead === 0) {
        return bytes.subarray(0, filled);
      }
      filled += bytesRead;
    }
    return bytes;
  }

  async write(position: number, bytes: Uint8Array): Promise<void> {
    let done = 0;
    while (done < bytes.byteLength) {
      const { bytesWritten } = await this.#handle.write(bytes, done, bytes.byteLength - done, position + done);
      // The system may take a part; if it takes nothing and gives no reason, waiting would not help.
      if (bytesWritten === 0) {
        throw Object.assign(new Error('EIO: nothing could be written'), { code: 'EIO' });
      }
      done += bytesWritten;
    }
  }

  async truncate(sizeBytes: number): Promise<void> {
    await this.#handle.truncate(sizeBytes);
  }

  /**
   * `fdatasync` also writes the size and whatever else is needed to read the data back; it leaves out only times, which
   * saves a write to the journal. Where the platform's own call does not reach the disk, as on macOS, Node.js asks for
   * more than that.
   */
  async sync(): Promise<void> {
    await this.#handle.datasync();
  }

  isAt(path: string): Promise<boolean> {
    return this.#retry(async () => {
      if (this.#handle.fd < 0) {
        return true;
      }
      const { dev, ino } = await this.#handle.stat({ bigint: true });
      return (await fileId(path)) === `${dev}:${ino}`;
    });
  }

  async close(): Promise<void> {
    await this.#handle.close();
  }
}

/** Identifies the file at `path`, so that a copy can be told from the original. `null` if there is none. */
export async function fileId(path: string): Promise<string | null> {
  try {
    const { dev, ino } = await stat(path, { bigint: true });
    return `${dev}:${ino}`;
  } catch (error) {
    if (isMissing(error)) {
      return null;
    }
    throw error;
  }
}

/** A file in which every write is on the disk when it resolves. */

/**
 * With it a write is one call that returns when the device has the bytes: one hop through the thread pool instead of
 * two. Elsewhere than on Linux Node.js has no such constant, or the system does not keep what it promises.
 */
const DURABLE_FLAG = process.platform === 'linux' ? constants.O_DSYNC : null;

export async function openForDurableWriting(path: string, retry: Retry): Promise<OpenFile> {
  return new DurableFile(await retry(() => open(path, constants.O_RDWR | (DURABLE_FLAG ?? 0))), retry);
}

/** Plain calls of Node.js for what is called all the time: they take less processor time than those with promises. */
class DurableFile extends SystemFile {
  readonly #handle: FileHandle;
  /** Closing waits for it: no other file can get the descriptor meanwhile. */
  #lastWrite: Promise<void> = Promise.resolve();

  constructor(handle: FileHandle, retry: Retry) {
    super(handle, retry);
    this.#handle = handle;
  }

  override write(position: number, bytes: Uint8Array): Promise<void> {
    const { fd } = this.#handle;
    if (fd < 0) {
      // Closed: refused in the same way as everything else.
      return super.write(position, bytes);
    }
    this.#lastWrite = new Promise((resolve, reject) => {
      const settle = (error: Error | null): void => (error === null ? resolve() : reject(error));
      const writeFrom = (done: number): void => {
        write(fd, bytes, done, bytes.byteLength - done, position + done, (error, bytesWritten) => {
          if (error !== null) {
            reject(error);
          } else if (done + bytesWritten < bytes.byteLength) {
            // The system may take a part; if it takes nothing and gives no reason, waiting would not help.
            if (bytesWritten === 0) {
              reject(Object.assign(new Error('EIO: nothing could be written'), { code: 'EIO' }));
            } else {
              writeFrom(done + bytesWritten);
            }
          } else if (DURABLE_FLAG === null) {
            fdatasync(fd, settle);
          } else {
            resolve();
          }
        });
      };
      writeFrom(0);
    });
    return this.#lastWrite;
  }

  override async truncate(sizeBytes: number): Promise<void> {
    await super.truncate(sizeBytes);
    await this.sync();
  }

  override async close(): Promise<void> {
    await this.#lastWrite.catch(() => undefined);
    await super.close();
  }
}

/**
 * Retries system calls that fail because the process or the machine is temporarily out of file descriptors or memory.
 * A burst of connections to the application's own server is enough for that, and must not stop the node.
 */

const TRANSIENT_ERRORS: readonly unknown[] = ['EMFILE', 'ENFILE', 'ENOMEM'];
const RETRY_INTERVAL_MS = 25;

/** For callers without a node, such as the offline tools. Equals the default `storageTimeoutMs`. */
const DEFAULT_TIMEOUT_MS = 30_000;

/** Retries end shortly before the node's own timeout, so that it reports the real error instead of a hanging disk. */
const TIMEOUT_SHARE = 0.9;

/**
 * Calls `call` until it does not fail with EMFILE, ENFILE or ENOMEM; rejects with the last error within `timeoutMs`.
 * Never use it for a write or a sync: after one fails, the file's content is unknown even if a second attempt succeeds.
 */
export async function retryTransient<T>(call: () => Promise<T>, timeoutMs: number = DEFAULT_TIMEOUT_MS): Promise<T> {
  for (let waitedMs = 0; ; ) {
    const startedMs = systemClock.nowMs();
    try {
      return await call();
    } catch (error) {
      if (!isTransient(error) || waitedMs >= TIMEOUT_SHARE * timeoutMs) {
        throw error;
      }
    }
    await new Promise<void>((resolve) => systemTimers.setTimer(RETRY_INTERVAL_MS, resolve));
    // The cap keeps a process that was paused from timing out as soon as it resumes.
    waitedMs += Math.min(systemClock.nowMs() - startedMs, timeoutMs / 10);
  }
}

export function isTransient(error: unknown): boolean {
  return TRANSIENT_ERRORS.includes((error as NodeJS.ErrnoException | null)?.code);
}

/** `retryTransient` with a given timeout. */
export type Retry = <T>(call: () => Promise<T>) => Promise<T>;
