/** The interface through which the log store and the snapshot store of a running replica use the host's shared log. */
import { CorruptionError } from 'zlayer-consensus';
import type { StoreIdentity } from 'zlayer-consensus/ports';
import type { Archive } from './archive.ts';
import type { GroupChange, GroupId, GroupImage } from './group-image.ts';
import type { Journal } from './journal.ts';
import type { LargeSnapshots } from './large-snapshots.ts';

/** A group in the shared log, while its stores are open. */
export interface OpenGroup {
  readonly id: GroupId;
  /** The group's state in memory. It reflects every change as soon as it is made, before it is durable. */
  readonly image: GroupImage;
  /** The identity at the time the group was opened. */
  readonly identity: StoreIdentity;
  readonly journal: Pick<Journal, 'acknowledge' | 'seal'>;
  readonly archive: Pick<Archive, 'read' | 'readExtent'>;
  readonly largeSnapshots: LargeSnapshots;
  /** Adds a change to the journal, without starting a write. */
  change(change: GroupChange): void;
  /** @throws StorageError if the shared log is closed or has failed */
  checkWritable(action: string): void;
  /** Notes that data of the group is missing or corrupt, so that the next attempt to open it fails. */
  markCorrupt(): void;
  /** Lets the group be opened again. */
  release(): void;
}

/**
 * Awaits `reading`, a read of the archive's block at `position`. Resolves with `null` if the read failed because
 * compaction has meanwhile moved or dropped the block. The caller must then look up the data again.
 * @throws CorruptionError if the group needs the block, and it is missing or corrupt
 */
export async function nullIfBlockMoved<T>(group: OpenGroup, position: number, reading: Promise<T>): Promise<T | null> {
  try {
    return await reading;
  } catch (error) {
    if (!(error instanceof CorruptionError)) {
      throw error;
    }
    if (!group.image.blocks().some((block) => block.position === position)) {
      return null;
    }
    group.markCorrupt();
    throw error;
  }
}
