/** The package that reads a state on the disk. It is loaded where there is one, as not everybody installs it. */
import { StorageError } from './base/errors.ts';

export async function loadStateReader(): Promise<typeof import('zlayer-consensus-lmdb/internal')> {
  try {
    return await import('zlayer-consensus-lmdb/internal');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') {
      throw error;
    }
    throw new StorageError(
      'there is a state on the disk, which needs a package that is not installed: npm install zlayer-consensus-lmdb',
      error,
    );
  }
}
