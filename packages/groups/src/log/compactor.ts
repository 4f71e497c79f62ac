/**
 * The background work of the shared log. All writes first go to the *journal*, and their data later moves to blocks in
 * the *archive*. A group's *image* is its state in memory: the *head* (metadata) and the *tail* (entries that are not
 * archived yet). An *extent* is a run of its entries in one block. `table.unpacked` lists the groups whose stores are
 * open, or that have data to archive.
 *
 * These steps run one at a time, while writes continue:
 *
 * - *Archiving* copies a group's entries and snapshot from memory to the archive.
 * - A *checkpoint* archives all groups, writes their heads again, and purges the journal up to the new heads.
 * - *Cleaning* copies the needed blocks from the start of the archive to its end, and purges the start.
 */

import type { Clock, Entry, TimerHandle, Timers } from 'zlayer-consensus/ports';
import { lastIndexOf, lastLogIdOf } from 'zlayer-consensus/ports';
import { recordOf, Slices } from 'zlayer-consensus/toolkit';
import { type Archive, BYTES_PER_POSITION, type GroupBlock, nullIfCorrupt } from './archive.ts';
import { type Extent, type GroupId, type GroupImage, LOST } from './group-image.ts';
import type { GroupTable } from './group-table.ts';
import type { HostLoss } from './host-loss.ts';
import type { Journal } from './journal.ts';

/** The target size of an extent. A read of one entry reads its whole extent. */
export const EXTENT_BYTES: number = 256 * 1024;

/**
 * The minimum number of small extents that are merged at once. A group that is opened for one write and closed again
 * adds one small extent each time. Without merging, opening it after 1000 such writes could take 1000 reads.
 */
const MERGE_COUNT = 3;

/** The delay before closed groups are archived. All groups that close during the delay are archived together. */
const ARCHIVE_DELAY_MS = 1000;

/** The assumed size of a head until the first checkpoint has measured the heads. */
const HEAD_BYTES = 256;

/** Writes wait once the journal is larger than `LIMIT_FACTOR` times the size that triggers a checkpoint. */
const LIMIT_FACTOR = 4;

/**
 * A checkpoint syncs the journal whenever it has added this many bytes of heads, so that other writes never queue
 * behind a large batch.
 */
const HEADS_PER_SYNC_BYTES: number = 512 * 1024;

export interface CompactorDeps {
  readonly journal: Journal;
  readonly archive: Archive;
  readonly table: GroupTable;
  readonly loss: HostLoss;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly checkpointBytes: number;
}

/**
 * A cleaning in progress, which frees the archive up to the position `end`. `blocks` are the blocks that remain to be
 * copied, sorted by position.
 */
interface Cleaning {
  readonly blocks: GroupBlock[];
  readonly end: number;
}

export class Compactor {
  readonly #deps: CompactorDeps;
  /** The size of all heads. */
  #headBytes: number;
  #cleaning: Cleaning | null = null;
  #timer: TimerHandle | null = null;
  #isArchivingDue = false;
  #isCheckpointRequested = false;
  #running: Promise<void> | null = null;
  #isStopped = false;

  constructor(deps: CompactorDeps) {
    this.#deps = deps;
    this.#headBytes = deps.table.size * HEAD_BYTES;
  }

  start(): void {
    const { journal, table } = this.#deps;
    journal.onWritten = () => this.#runIfDue();
    journal.setLimit(LIMIT_FACTOR * this.#checkpointAtBytes);
    if (table.unpacked.size > 0) {
      this.archiveClosedSoon();
    }
    this.#runIfDue();
  }

  archiveClosedSoon(): void {
    if (!this.#isStopped) {
      this.#timer ??= this.#deps.timers.setTimer(ARCHIVE_DELAY_MS, () => {
        this.#timer = null;
        this.#isArchivingDue = true;
        this.#runIfDue();
      });
    }
  }

  /** Makes a checkpoint, and resolves when no work is left. A failure is reported to the journal. */
  async compact(): Promise<void> {
    this.#isCheckpointRequested = true;
    this.#runIfDue();
    await this.#running;
  }

  /** Resolves when the current step has ended. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#deps.journal.setLimit(Number.POSITIVE_INFINITY);
    await this.#running;
  }

  /**
   * The size of the journal that triggers a checkpoint. Every checkpoint rewrites all heads. The threshold therefore
   * grows with their size, so that heads make up at most half of what is written.
   */
  get #checkpointAtBytes(): number {
    return this.#deps.checkpointBytes + 2 * this.#headBytes;
  }

  get #isCheckpointDue(): boolean {
    return this.#isCheckpointRequested || this.#deps.journal.sizeBytes > this.#checkpointAtBytes;
  }

  /**
   * True while a cleaning is in progress, or if the archive's obsolete bytes exceed its needed bytes by
   * `checkpointBytes`. A pass over the archive then frees more than it copies.
   */
  get #isCleaningDue(): boolean {
    const { archive, table, checkpointBytes } = this.#deps;
    const obsoleteCount = archive.positionCount - table.neededPositionCount;
    const excessBytes = (obsoleteCount - table.neededPositionCount) * BYTES_PER_POSITION;
    return this.#cleaning !== null || excessBytes > checkpointBytes;
  }

  get #isDue(): boolean {
    if (this.#isStopped || this.#deps.journal.hasFailed) {
      return false;
    }
    return this.#isCheckpointDue || this.#isArchivingDue || this.#isCleaningDue;
  }

  #runIfDue(): void {
    if (this.#running === null && this.#isDue) {
      this.#running = this.#run();
    }
  }

  async #run(): Promise<void> {
    const { journal, table } = this.#deps;
    try {
      do {
        if (this.#isCheckpointDue) {
          await this.#checkpoint();
        } else if (this.#isArchivingDue) {
          this.#isArchivingDue = false;
          await this.#archive([...table.unpacked].filter(([group]) => !table.isOpen(group)));
        }
        if (this.#isCleaningDue) {
          await this.#clean();
        }
      } while (this.#isDue);
    } catch (error) {
      journal.fail(error);
    }
    this.#running = null;
  }

  async #checkpoint(): Promise<void> {
    const { journal, table, loss } = this.#deps;
    this.#isCheckpointRequested = false;
    await this.#archive([...table.unpacked]);
    const mark = journal.mark();
    // `restate` writes the current state to the journal again, so that no record before `mark` is needed any more.
    loss.restate();
    let headBytes = 0;
    let syncedBytes = 0;
    // Groups that are created during this loop can be left out: their heads are written after `mark`, and so survive
    // the purge.
    for (const group of [...table.ids()]) {
      headBytes += table.restate(group);
      if (headBytes - syncedBytes >= HEADS_PER_SYNC_BYTES) {
        syncedBytes = headBytes;
        await journal.sync();
      }
    }
    await journal.purge(mark);
    this.#headBytes = headBytes;
    if (!this.#isStopped) {
      journal.setLimit(LIMIT_FACTOR * this.#checkpointAtBytes);
    }
  }

  async #archive(images: readonly (readonly [GroupId, GroupImage])[]): Promise<void> {
    const { archive, journal, table, clock, timers } = this.#deps;
    const slices = new Slices(clock, timers);
    const copied: { readonly group: GroupId; readonly image: GroupImage; readonly recordCopies: () => void }[] = [];
    for (const [group, image] of images) {
      if (!image.isArchived) {
        copied.push({ group, image, recordCopies: await this.#copy(group, image) });
      }
      if (slices.isOver) {
        await slices.yield();
      }
    }
    if (copied.length > 0) {
      await archive.seal();
    }
    for (const { group, image, recordCopies } of copied) {
      // Skips a group that was erased during the copy, or has nothing left to archive.
      if (table.unpacked.get(group) === image) {
        recordCopies();
      }
      if (slices.isOver) {
        await slices.yield();
      }
    }
    await journal.sync();
  }

  /**
   * Copies a group's in-memory entries and snapshot to the archive. Returns a function to call once the copies are
   * durable. That function records the copies' positions in the journal, except for copies that have become obsolete
   * meanwhile.
   */
  async #copy(group: GroupId, image: GroupImage): Promise<() => void> {
    const { archive, table } = this.#deps;
    const { head, truncationCount } = image;
    const { snapshot } = head;
    const entries = await this.#entriesToCopy(group, image);
    const block = snapshot?.type === 'journal' ? await archive.add(group, [snapshot.bytes]) : null;
    const extents: Extent[] = [];
    for (const { firstIndex, last, records } of splitIntoExtents(entries)) {
      const added = await archive.add(group, records);
      extents.push({ ...added, firstIndex, last });
    }
    return () => {
      const isSnapshotCurrent = head.snapshot === snapshot;
      if (block !== null && isSnapshotCurrent) {
        table.change(group, { type: 'snapshot', snapshot: { type: 'archive', ...block } });
      }
      // If entries 5 to 9 were copied, and a new leader has since replaced 8 and 9, the copy must not be used.
      const wasTruncated = image.truncationCount !== truncationCount;
      for (const extent of extents) {
        const isPurged = extent.last.index <= head.lastPurged.index;
        if (!wasTruncated && !isPurged) {
          table.change(group, { type: 'extent', extent });
        }
      }
    };
  }

  /**
   * Returns the entries to archive: the entries of the small extents that are due to be merged, followed by the entries
   * that are not archived yet. `extentsToMerge` selects no more than fits into the first new extent.
   */
  async #entriesToCopy(group: GroupId, image: GroupImage): Promise<readonly Entry[]> {
    const tail = image.tailEntries();
    const { extents, lastPurged } = image.head;
    const tailBytes = tail.reduce((sum, entry) => sum + recordOf(entry).length, 0);
    const merged: Entry[] = [];
    for (const extent of extentsToMerge(extents, tailBytes)) {
      const entries = await this.#deps.archive.readExtent(group, extent).catch(nullIfCorrupt);
      if (entries === null) {
        // Nothing is merged if an extent is corrupt. That extent stays in place, so a later read of it reports the
        // corruption.
        return tail;
      }
      merged.push(...entries.filter((entry) => lastIndexOf(entry) > lastPurged.index));
    }
    return merged.concat(tail);
  }

  /**
   * Runs one step of a cleaning, which copies at most about `2 * checkpointBytes`. That is enough to keep up with what
   * checkpoints add to the archive, and does not delay the next checkpoint for long.
   */
  async #clean(): Promise<void> {
    const { archive, journal, table, checkpointBytes } = this.#deps;
    this.#cleaning ??= await this.#planCleaning();
    const { blocks, end } = this.#cleaning;
    let count = 0;
    let bytes = 0;
    for (const { sizeBytes } of blocks) {
      if (bytes >= 2 * checkpointBytes) {
        break;
      }
      count += 1;
      bytes += sizeBytes;
    }
    const step = blocks.splice(0, count);
    const moves: (readonly [GroupBlock, number])[] = [];
    for await (const [block, content] of archive.readAll(step)) {
      if (this.#isNeeded(block)) {
        // A corrupt block is not copied. It gets the position `LOST`, which marks its group as corrupt.
        const copy = content === null ? null : await archive.add(block.group, [content]);
        moves.push([block, copy?.position ?? LOST]);
      }
    }
    await archive.seal();
    await this.#forEachSliced(moves, ([block, to]) => {
      if (this.#isNeeded(block)) {
        table.change(block.group, { type: 'move', from: block.position, to });
      }
    });
    // The journal must be durable before the purge. Suppose that a block was not copied because its group has just
    // purged those entries. If a crash lost that record, the group would need the block again, and it would be gone.
    await journal.seal();
    const [next] = blocks;
    await archive.purge(next === undefined ? end : next.position - 1);
    if (next === undefined) {
      this.#cleaning = null;
    }
  }

  /**
   * Lists the needed blocks in the oldest quarter of the archive, or in its oldest `checkpointBytes` if that is more.
   * The list stays complete during the cleaning, because new blocks are only added at the end of the archive.
   */
  async #planCleaning(): Promise<Cleaning> {
    const { archive, table, checkpointBytes } = this.#deps;
    const { lastPurged, positionCount } = archive;
    const countMin = Math.min(positionCount, checkpointBytes / BYTES_PER_POSITION);
    const end = lastPurged + Math.ceil(Math.max(positionCount / 4, countMin));
    const blocks: GroupBlock[] = [];
    await this.#forEachSliced([...table.ids()], (group) => {
      for (const { position, sizeBytes } of table.get(group)?.blocks() ?? []) {
        if (position !== LOST && position <= end) {
          blocks.push({ group, position, sizeBytes });
        }
      }
    });
    return { blocks: blocks.sort((a, b) => a.position - b.position), end };
  }

  #isNeeded({ group, position }: GroupBlock): boolean {
    const blocks = this.#deps.table.get(group)?.blocks() ?? [];
    return blocks.some((block) => block.position === position);
  }

  async #forEachSliced<T>(items: readonly T[], visit: (item: T) => void): Promise<void> {
    const slices = new Slices(this.#deps.clock, this.#deps.timers);
    for (const item of items) {
      visit(item);
      if (slices.isOver) {
        await slices.yield();
      }
    }
  }
}

/**
 * Selects the extents to merge with `tailBytes` of new entries. Going back from the newest extent, it takes each extent
 * that is at most twice as large as all newer data together. It stops before the total would exceed `EXTENT_BYTES`. An
 * entry is thus copied a logarithmic number of times, and a group has a logarithmic number of extents that are not
 * full.
 */
function extentsToMerge(extents: readonly Extent[], tailBytes: number): readonly Extent[] {
  let totalBytes = tailBytes;
  let count = 0;
  for (const { sizeBytes } of extents.toReversed()) {
    if (sizeBytes > 2 * totalBytes || totalBytes + sizeBytes > EXTENT_BYTES) {
      break;
    }
    totalBytes += sizeBytes;
    count += 1;
  }
  return count < MERGE_COUNT ? [] : extents.slice(-count);
}

function* splitIntoExtents(
  entries: readonly Entry[],
): Generator<Pick<Extent, 'firstIndex' | 'last'> & { readonly records: readonly Uint8Array[] }, void> {
  let records: Uint8Array[] = [];
  let sizeBytes = 0;
  let firstIndex = 0;
  for (const [at, entry] of entries.entries()) {
    if (records.length === 0) {
      firstIndex = entry.logId.index;
    }
    records.push(recordOf(entry));
    sizeBytes += recordOf(entry).length;
    const next = entries[at + 1];
    if (next === undefined || sizeBytes + recordOf(next).length > EXTENT_BYTES) {
      yield { firstIndex, last: lastLogIdOf(entry), records };
      records = [];
      sizeBytes = 0;
    }
  }
}
