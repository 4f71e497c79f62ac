/** `acceptLogLoss` for a stopped node. It needs access to the directory instead of a credential. */
import { ProtocolError } from '../base/errors.ts';
import { amendLog } from '../storage/wal/file-log-store.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { lockDirectory } from '../system/directory-lock.ts';
import { findStorage } from './storage-paths.ts';

/**
 * Lets the node of this data directory vote normally although it may have lost entries. **This can lose acknowledged
 * writes**; see `ConsensusNode.acceptLogLoss`.
 * @throws StorageError if the directory is in use, or cannot be read or written
 * @throws ProtocolError if the node has lost no entries
 */
export async function clearLossMark(directory: string): Promise<void> {
  const paths = await findStorage(directory);
  const lock = await lockDirectory(paths.directory);
  try {
    const { identity, image } = await LogView.use(paths.log, false, async ({ log }) => log);
    if (image.hardState.lostUpTo === null) {
      throw new ProtocolError(`node ${identity.nodeId} has lost no entries: use a node that reports LOG_INCOMPLETE`);
    }
    await amendLog(paths.log, identity, [{ type: 'hard-state', hardState: { ...image.hardState, lostUpTo: null } }]);
  } finally {
    await lock.release();
  }
}
