/** How much of a disk a store uses. */
import type { FileSystem } from '../ports/file-system.ts';
import { isMissing } from './storage-failure.ts';

/** The total size of a directory's files, ignoring any that vanish meanwhile. */
export async function bytesIn(fileSystem: FileSystem, directory: string): Promise<number> {
  let bytes = 0;
  for (const name of await fileSystem.list(directory)) {
    try {
      const file = await fileSystem.openForReading(`${directory}/${name}`);
      bytes += await file.sizeBytes().finally(() => file.close());
    } catch (error) {
      if (!isMissing(error)) {
        throw error;
      }
    }
  }
  return bytes;
}
