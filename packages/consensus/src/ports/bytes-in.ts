/** How much of a disk a store uses. */
import type { FileSystem } from './file-system.ts';
import { isMissing } from './storage-failure.ts';

/** What the files of a directory take together. What goes meanwhile does not count. */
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
