/**
 * The permissions of files with a node's data. The files are private to their owner, unless their directory is
 * *shared*. A directory is shared if its group may read it and it has the setgid bit. That bit is how Unix marks a
 * directory whose files belong to a group.
 */
import { accessSync, constants, statSync } from 'node:fs';
import { chmod, lstat, readdir, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { isMissing } from './file-io.ts';

interface Modes {
  readonly file: number;
  readonly directory: number;
}

const PRIVATE: Modes = { file: 0o600, directory: 0o700 };
const SHARED: Modes = { file: 0o640, directory: 0o2750 };

const SETGID_AND_GROUP_READ = 0o2040;
const STICKY = 0o1000;

function modesIn(directoryMode: number): Modes {
  return (directoryMode & SETGID_AND_GROUP_READ) === SETGID_AND_GROUP_READ ? SHARED : PRIVATE;
}

/**
 * Returns the modes for a new file or directory at `path`. If the parent cannot be read, returns the private modes, and
 * leaves the error to the call that creates `path`.
 */
export async function modesFor(path: string): Promise<Modes> {
  const parent = await stat(dirname(path)).catch(() => null);
  return modesIn(parent?.mode ?? 0);
}

/** Returns the mode for a new file at `path`, for synchronous callers. */
export function fileModeFor(path: string): number {
  const parent = statSync(dirname(path), { throwIfNoEntry: false });
  return modesIn(parent?.mode ?? 0).file;
}

/**
 * Makes a data directory private, or shares it and its content with its group. Does nothing if the directory belongs to
 * another user (for example, a mounted volume) or has the sticky bit (for example, `/tmp`).
 */
export async function setDirectoryAccess(directory: string, isShared: boolean): Promise<void> {
  const { mode, uid } = await stat(directory);
  const isOwn = uid === process.geteuid?.();
  const isSticky = (mode & STICKY) !== 0;
  if (!isOwn || isSticky) {
    return;
  }
  if (isShared && modesIn(mode) !== SHARED) {
    await shareContent(directory);
  }
  // Change the directory's own mode last. After an interruption the directory is then still private, so the next start
  // calls `shareContent` again.
  await chmod(directory, (isShared ? SHARED : PRIVATE).directory);
}

async function shareContent(directory: string): Promise<void> {
  for (const name of await readdir(directory)) {
    const path = join(directory, name);
    try {
      const stats = await lstat(path);
      const isOwn = stats.uid === process.geteuid?.();
      if (isOwn && stats.isDirectory()) {
        await shareContent(path);
        await chmod(path, SHARED.directory);
      } else if (isOwn && stats.isFile()) {
        await chmod(path, SHARED.file);
      }
    } catch (error) {
      if (!isMissing(error)) {
        throw error;
      }
    }
  }
}

/** True if `path` exists, and this process may write to it. False on a read-only file system. */
export function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}
