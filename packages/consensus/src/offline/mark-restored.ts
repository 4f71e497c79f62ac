/** For a package that restores by importing into a new cluster, instead of with `restoreBackup`. */

import { join } from 'node:path';
import { amendLog } from '../adapters/storage/wal/file-log-store.ts';
import { withRestoredIndex } from '../base/cluster-id.ts';
import type { StoreIdentity } from '../base/ports/log-store.ts';
import type { LogIndex } from '../core/ids.ts';

/**
 * Makes the stopped only member of a new cluster start like a restored node, which yields to other clusters until its
 * first write.
 * @param lastIndex - The index of the last entry of the import.
 */
export async function markAsRestored(directory: string, store: StoreIdentity, lastIndex: LogIndex): Promise<void> {
  const { nodeId, instanceId, clusterId, clusterName } = store;
  const owner = { nodeId, instanceId, clusterId, clusterName };
  const identity = { ...owner, clusterId: clusterId && withRestoredIndex(clusterId, lastIndex) };
  await amendLog(join(directory, 'log'), owner, [{ type: 'identity', identity }]);
}
