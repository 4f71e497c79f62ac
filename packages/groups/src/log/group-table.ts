/**
 * The in-memory index of the shared log: the current state of every group. Every change is also written to the journal,
 * so replaying the journal always rebuilds this index. A group's *head* is its metadata (`GroupHead`).
 */

import { CorruptionError } from 'zlayer-consensus';
import { decodeVerdict, isDisputed } from 'zlayer-consensus/toolkit';
import { positionCountOf } from './archive.ts';
import { type GroupChange, type GroupHead, type GroupId, GroupImage, type StuckWork } from './group-image.ts';
import type { Journal } from './journal.ts';
import { decodeHead, encodeHead, encodeRecord, type HostRecord, type JournalRecord } from './journal-format.ts';

/**
 * A closed group whose data has all moved to the archive is *packed*: it is kept as its encoded head in a Latin-1
 * string, the smallest form in which V8 stores bytes. Any other group has a `GroupImage`.
 *
 * The methods that change a group add a record to the journal, but do not start a write.
 */
export class GroupTable {
  readonly #journal: Journal;
  readonly #groups = new Map<GroupId, GroupImage | string>();
  readonly #unpacked = new Map<GroupId, GroupImage>();
  readonly #open = new Set<GroupId>();
  /** The groups for which the replay has found changes, but no head yet. */
  readonly #headless = new Set<GroupId>();
  readonly #disputed = new Set<GroupId>();
  readonly #stuckWork = new Map<GroupId, StuckWork>();
  #neededPositionCount = 0;
  #largeSnapshotBytes = 0;

  constructor(journal: Journal) {
    this.#journal = journal;
  }

  get size(): number {
    return this.#groups.size;
  }

  /** The size of the archive's blocks that groups refer to, in positions (units of `BYTES_PER_POSITION`). */
  get neededPositionCount(): number {
    return this.#neededPositionCount;
  }

  get largeSnapshotBytes(): number {
    return this.#largeSnapshotBytes;
  }

  /** The groups that are open or not completely archived. */
  get unpacked(): ReadonlyMap<GroupId, GroupImage> {
    return this.#unpacked;
  }

  /**
   * The groups whose local replica is known to differ from other replicas: it is fenced (outvoted by a majority) or
   * part of a split (no majority agrees).
   */
  get disputed(): ReadonlySet<GroupId> {
    return this.#disputed;
  }

  /** The groups with timers or effects that need an operator. */
  get stuckWork(): ReadonlyMap<GroupId, StuckWork> {
    return this.#stuckWork;
  }

  ids(): IterableIterator<GroupId> {
    return this.#groups.keys();
  }

  has(group: GroupId): boolean {
    return this.#groups.has(group);
  }

  /** Returns the state of a group. For a packed group, the result is a copy that later changes do not update. */
  get(group: GroupId): GroupImage | undefined {
    const found = this.#groups.get(group);
    return typeof found === 'string' ? new GroupImage(decodeHead(Buffer.from(found, 'latin1'))) : found;
  }

  isOpen(group: GroupId): boolean {
    return this.#open.has(group);
  }

  /** Returns an image that stays current until `close`. */
  open(group: GroupId): GroupImage {
    this.#open.add(group);
    return this.#unpack(group);
  }

  close(group: GroupId): void {
    this.#open.delete(group);
    this.#packIfIdle(group);
  }

  create(group: GroupId, head: GroupHead): void {
    this.#journal.add(encodeRecord(group, { type: 'head', bytes: encodeHead(head) }));
    const image = new GroupImage(head);
    this.#groups.set(group, image);
    this.#unpacked.set(group, image);
  }

  change(group: GroupId, change: GroupChange): void {
    const record = encodeRecord(group, change);
    this.#apply(group, change);
    this.#journal.add(record);
    this.#packIfIdle(group);
  }

  erase(group: GroupId): void {
    this.#journal.add(encodeRecord(group, { type: 'erase' }));
    this.#remove(group);
  }

  /**
   * Adds a group's head and unarchived entries to the journal again, which makes its earlier records obsolete. Returns
   * the size of the head in bytes.
   */
  restate(group: GroupId): number {
    const found = this.#groups.get(group);
    if (found === undefined) {
      return 0;
    }
    const isPacked = typeof found === 'string';
    const bytes = isPacked ? Buffer.from(found, 'latin1') : encodeHead(found.head);
    this.#journal.add(encodeRecord(group, { type: 'head', bytes }));
    for (const entry of isPacked ? [] : found.tailEntries()) {
      this.#journal.add(encodeRecord(group, { type: 'entry', entry }));
    }
    return bytes.length;
  }

  /** @throws CorruptionError if the record contradicts the earlier ones */
  replay(group: GroupId, record: Exclude<JournalRecord, HostRecord>): void {
    if (record.type === 'head') {
      const image = new GroupImage(decodeHead(record.bytes));
      this.#remove(group);
      this.#count(group, image, 1);
      this.#groups.set(group, image.isArchived ? pack(record.bytes) : image);
      if (!image.isArchived) {
        this.#unpacked.set(group, image);
      }
    } else if (record.type === 'erase') {
      this.#remove(group);
    } else if (this.#groups.has(group)) {
      this.#apply(group, record);
    } else {
      // Suppose that a checkpoint began at record 100, the group changed at 101, and its head was written again at 102.
      // The purge up to 100 has removed the old head. Record 101 is skipped, because the new head includes the change.
      this.#headless.add(group);
    }
  }

  /** @throws CorruptionError if a group has records but no head */
  finishReplay(): void {
    const [headless] = this.#headless;
    if (headless !== undefined) {
      throw new CorruptionError(`the shared log has changes to group ${headless}, but not the group itself`);
    }
    for (const group of this.#unpacked.keys()) {
      this.#packIfIdle(group);
    }
  }

  #apply(group: GroupId, change: GroupChange): void {
    const image = this.#unpack(group);
    if (change.type === 'entry' || change.type === 'committed') {
      // These frequent changes affect none of the totals.
      image.apply(change);
      return;
    }
    this.#count(group, image, -1);
    try {
      image.apply(change);
    } finally {
      this.#count(group, image, 1);
    }
  }

  /** Adds a group to the two size totals, `#stuckWork` and `#disputed` (`sign` 1), or takes it out of them (-1). */
  #count(group: GroupId, image: GroupImage, sign: 1 | -1): void {
    const { snapshot, verdict, stuckWork } = image.head;
    if (sign === 1 && stuckWork !== undefined) {
      this.#stuckWork.set(group, stuckWork);
    } else {
      this.#stuckWork.delete(group);
    }
    if (isDisputed(decodeVerdict(verdict ?? null))) {
      if (sign === 1) {
        this.#disputed.add(group);
      } else {
        this.#disputed.delete(group);
      }
    }
    if (snapshot?.type === 'large') {
      this.#largeSnapshotBytes += sign * snapshot.sizeBytes;
    }
    for (const { sizeBytes } of image.blocks()) {
      this.#neededPositionCount += sign * positionCountOf(sizeBytes);
    }
  }

  #remove(group: GroupId): void {
    const image = this.get(group);
    if (image !== undefined) {
      this.#count(group, image, -1);
    }
    this.#headless.delete(group);
    this.#groups.delete(group);
    this.#unpacked.delete(group);
  }

  #unpack(group: GroupId): GroupImage {
    const unpacked = this.#unpacked.get(group);
    if (unpacked !== undefined) {
      return unpacked;
    }
    const image = this.get(group);
    if (image === undefined) {
      throw new Error(`group ${group} is not in the shared log`);
    }
    this.#groups.set(group, image);
    this.#unpacked.set(group, image);
    return image;
  }

  #packIfIdle(group: GroupId): void {
    const image = this.#open.has(group) ? undefined : this.#unpacked.get(group);
    if (image?.isArchived === true) {
      this.#groups.set(group, pack(encodeHead(image.head)));
      this.#unpacked.delete(group);
    }
  }
}

function pack({ buffer, byteOffset, byteLength }: Uint8Array): string {
  return Buffer.from(buffer, byteOffset, byteLength).toString('latin1');
}
