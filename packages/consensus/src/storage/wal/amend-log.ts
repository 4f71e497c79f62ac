/** Changes a log that no node runs on. */

import type { StoreIdentity } from '../../ports/log-store.ts';
import { systemFileSystem } from '../../system/system-file-system.ts';
import { checkedFileSystem } from '../checked-file-system.ts';
import { FILE_LOG_STORE_DEFAULTS } from './file-log-store.ts';
import type { LogWrite } from './log-writer.ts';
import { openLog } from './open-log.ts';

/**
 * Applies all writes or none. The directory must be locked, and belong to `owner`.
 * @throws StorageError, CorruptionError, IdentityError
 */
export async function amendLog(directory: string, owner: StoreIdentity, writes: readonly LogWrite[]): Promise<void> {
  const parts = { fileSystem: checkedFileSystem(systemFileSystem), directory, ...FILE_LOG_STORE_DEFAULTS };
  const log = await openLog(parts, { ...owner, newInstanceId: owner.instanceId });
  try {
    await log.writer.write({ type: 'together', writes });
  } finally {
    await log.close();
  }
}
