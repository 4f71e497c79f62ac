/** Writes the file of the `backup` command, which replaces no other. */
import { fileExists } from 'zlayer-consensus/toolkit';
import { writeBackup } from '../file/database-file.ts';

interface NewBackupOptions {
  readonly signal?: AbortSignal | undefined;
  /** The disk space that a large copy must leave free. Default: the default of `config.minFreeDiskBytes`. */
  readonly minFreeDiskBytes?: number | undefined;
}

/** @throws TypeError if the file exists */
export function checkNewPath(path: string): void {
  if (fileExists(path)) {
    throw new TypeError(`${path} already exists: remove it, or choose another path`);
  }
}

/** Atomically writes a copy (see copy-format.ts). A failure or an abort leaves no file. */
export async function writeNewBackup(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  { signal, minFreeDiskBytes }: NewBackupOptions,
): Promise<void> {
  async function* checked(): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of chunks) {
      signal?.throwIfAborted();
      yield chunk;
    }
    // A copy can take minutes, and the file may have been created since.
    checkNewPath(path);
  }
  await writeBackup(path, checked(), minFreeDiskBytes);
}
