/** The access to the shared log that the two stores of an awake replica have in common. */
import { CorruptionError } from 'zlayer-consensus';
import type { StoreIdentity } from 'zlayer-consensus/ports';
import type { Archive } from './archive.ts';
import type { GroupChange, GroupId, GroupImage } from './group-image.ts';
import type { Journal } from './journal.ts';
import type { LargeSnapshots } from './large-snapshots.ts';

/** A group that one pair of stores has opened. */
export interface OpenGroup {
  readonly id: GroupId;
  /** Reflects every change as soon as it is made, before it is durable. */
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
  markCorrupt(): void;
  /** Lets the group be opened again. */
  release(): void;
}

/**
 * Reads the block at `position`. Resolves with `null` if it is gone because the group no longer needs it there; the
 * caller then looks for the data again.
 * @throws CorruptionError if the group needs the block, and it is missing or corrupt
 */
export async function readIfNeeded<T>(group: OpenGroup, position: number, reading: Promise<T>): Promise<T | null> {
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
