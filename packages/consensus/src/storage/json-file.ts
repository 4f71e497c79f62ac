/** Small files that people may read and correct. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { retryTransient } from '../system/retry-transient.ts';
import { systemFileSystem } from '../system/system-file-system.ts';

/** `null` when the file is missing, `undefined` when it is not JSON. */
export async function readJsonFile(directory: string, name: string): Promise<unknown> {
  try {
    return JSON.parse(await retryTransient(() => readFile(join(directory, name), 'utf8')));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return null;
    }
    if (error instanceof SyntaxError) {
      return undefined;
    }
    throw error;
  }
}

/** Replaces the file atomically and durably. */
export async function writeJsonFile(directory: string, name: string, content: unknown): Promise<void> {
  const path = join(directory, name);
  const unfinished = `${path}.new`;
  await systemFileSystem.remove(unfinished);
  const file = await systemFileSystem.openForWriting(unfinished);
  try {
    await file.write(0, Buffer.from(`${JSON.stringify(content)}\n`));
    await file.sync();
  } finally {
    await file.close();
  }
  await systemFileSystem.rename(unfinished, path);
  await systemFileSystem.syncDirectory(directory);
}
