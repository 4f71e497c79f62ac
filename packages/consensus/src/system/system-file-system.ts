/** The real file system. */
import { constants, mkdir, open, readdir, rename, rm, stat, statfs } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import type { FileSystem, OpenFile } from '../ports/file-system.ts';
import { openForDurableWriting } from './durable-file.ts';
import { type Retry, retryTransient } from './retry-transient.ts';
import { fileId, SystemFile } from './system-file.ts';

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
