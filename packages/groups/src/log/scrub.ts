/** Reads all that a group has stored, so that corruption is found while other replicas still have the data. */
import { CorruptionError } from 'zlayer-consensus';
import type { SnapshotStore, StoreIdentity } from 'zlayer-consensus/ports';
import { type Archive, nullIfCorrupt } from './archive.ts';
import type { BlockRef, GroupId } from './group-image.ts';
import { decodeSmallSnapshot } from './group-snapshot-store.ts';
import type { GroupTable } from './group-table.ts';

/**
 * Reads a group's blocks from the archive: its *extents*, which are runs of entries, and its snapshot if that is stored
 * there. Resolves with false if a block that the group needs is missing or corrupt.
 */
export async function scrubBlocks(table: GroupTable, archive: Archive, group: GroupId): Promise<boolean> {
  // A failed read counts only if the group still refers to the block. Compaction may have moved or dropped it during
  // the read.
  const isNeeded = ({ position }: BlockRef): boolean =>
    (table.get(group)?.blocks() ?? []).some((block) => block.position === position);
  const { snapshot = null, extents = [] } = table.get(group)?.head ?? {};
  for (const extent of extents) {
    const entries = await archive.readExtent(group, extent).catch(nullIfCorrupt);
    if (entries === null && isNeeded(extent)) {
      return false;
    }
  }
  if (snapshot?.type !== 'archive') {
    return true;
  }
  const found = await archive.read(group, snapshot).then(decodeSmallSnapshot).catch(nullIfCorrupt);
  return found !== null || !isNeeded(snapshot);
}

/** Resolves with false if the store has no intact snapshot. Ends early, with true, once `isCancelled` returns true. */
export async function scrubSnapshotStore(
  store: SnapshotStore,
  identity: StoreIdentity,
  isCancelled: () => boolean,
): Promise<boolean> {
  try {
    await store.open(identity);
    const reader = await store.latest();
    try {
      // The chunks are discarded: reading them is what verifies their checksums.
      for await (const _chunk of reader?.chunks(0) ?? []) {
        if (isCancelled()) {
          break;
        }
      }
    } finally {
      await reader?.close();
    }
    return reader !== null;
  } catch (error) {
    if (error instanceof CorruptionError) {
      return false;
    }
    throw error;
  } finally {
    await store.close();
  }
}
