/**
 * Decides when the buffered changes are written. A large window writes less for scattered keys, because more rows share a
 * page. But it takes memory, and makes the replay after a crash longer.
 */

import { SLICE_MAX } from '../disk/sliced-write.ts';

const MIB = 1024 * 1024;

/** The size of some changes. */
interface Size {
  readonly count: number;
  readonly sizeBytes: number;
}

/** A window of changes, and what it took to make them. */
export interface WindowUsage extends Size {
  readonly entryCount: number;
  /** The time that its entries took to apply, which their replay would take too. */
  readonly applyMs: number;
  /** The number of its removed rows, which scans must pass one by one. */
  readonly removalCount: number;
}

/** A window that reaches one of these limits is as large as one LMDB transaction should be. */
const SMALL_WINDOW = Object.freeze({ entryCount: 4096, count: 8192, sizeBytes: 2 * MIB });

/** The limits of a window that is written in slices. */
const LARGE_WINDOW = Object.freeze({ entryCount: 32_768, count: 131_072, sizeBytes: 32 * MIB });

/** The longest time that the entries of one window may take to apply. */
const WINDOW_APPLY_MS_MAX = 4000;

/** A large window takes at most this share of the heap's limit. Two of them can be in memory, and half of each is in the heap. */
const WINDOW_HEAP_SHARE = 1 / 8;

/** One command can make a window of any size within its budget. Beyond this share of the heap, the next waits for its write. */
const OVERSIZED_HEAP_SHARE = 1 / 6;

/** At worst, each changed row adds a page to the file. A window may then take this share of the free space. */
const WINDOW_DISK_SHARE = 1 / 8;
const PAGE_BYTES = 4096;

/** Rows of this average size share few pages, so a large window would only write them a second time, as redo rows. */
const LARGE_ROW_BYTES = 1024;

/** A group of entries ends when its changes reach either of these limits, so that the event loop gets a turn. */
const GROUP_MAX: Size = Object.freeze({ count: 2048, sizeBytes: SMALL_WINDOW.sizeBytes });

/** While a write is in flight, applies pause when the next window reaches either of these limits. */
const BACKLOG_MAX: Size = Object.freeze({ count: 8192, sizeBytes: 8 * MIB });

/** The least size at which held changes are written. */
const HELD_BYTES_MIN = 64 * MIB;

export class WritePolicy {
  /** True once the state on disk has a cluster version that allows sliced writes. */
  canSlice = false;
  #large: Size;
  readonly #oversizedBytes: number;

  /** @param heapBytes - The part of the heap that is available for data. */
  constructor(heapBytes: number) {
    const sizeBytes = Math.min(LARGE_WINDOW.sizeBytes, WINDOW_HEAP_SHARE * heapBytes);
    this.#large = { count: SMALL_WINDOW.count, sizeBytes };
    this.#oversizedBytes = OVERSIZED_HEAP_SHARE * heapBytes;
  }

  /** Keeps large windows within the free space of the disk. A node stops writing only when little of it is left. */
  setFreeBytes(freeBytes: number): void {
    const count = Math.min(LARGE_WINDOW.count, (WINDOW_DISK_SHARE * freeBytes) / PAGE_BYTES);
    this.#large = { count: Math.max(SMALL_WINDOW.count, count), sizeBytes: this.#large.sizeBytes };
  }

  /** True if the window is large enough for the free space to matter. */
  needsFreeBytes(window: Size): boolean {
    return this.canSlice && 2 * window.count > SMALL_WINDOW.count;
  }

  isFull(window: WindowUsage): boolean {
    if (window.removalCount >= SMALL_WINDOW.count || window.applyMs >= WINDOW_APPLY_MS_MAX) {
      return true;
    }
    const mayGrow = this.canSlice && window.sizeBytes < LARGE_ROW_BYTES * window.count;
    return mayGrow
      ? window.entryCount >= LARGE_WINDOW.entryCount || reaches(window, this.#large)
      : window.entryCount >= SMALL_WINDOW.entryCount || reaches(window, SMALL_WINDOW);
  }

  /**
   * True if changes must be written although writes are held, so that they fit in memory. Writes are held during the replay
   * at a start, so that nothing is stored if the node finds the replay's result wrong. A crash loses at most two windows
   * and a backlog. By the time a replay reaches this size, it has passed every entry that the previous process had applied.
   */
  overflowsHold(window: Size): boolean {
    return window.sizeBytes >= Math.max(HELD_BYTES_MIN, 3 * this.#large.sizeBytes);
  }

  /** True if the window should be written in slices. */
  isSliced(window: Size): boolean {
    const isLarge = window.count > 2 * SLICE_MAX.changes || window.sizeBytes > 2 * BACKLOG_MAX.sizeBytes;
    return this.canSlice && isLarge && window.count > 0;
  }

  /** True if a window of this size leaves too little of the heap for a large command. */
  isOversized(sizeBytes: number): boolean {
    return sizeBytes > this.#oversizedBytes;
  }

  /**
   * True if applies must wait for the write in flight. The limits rise as a sliced write proceeds, so that no wait lasts
   * longer than a slice.
   * @param progress - The share of that write that is done.
   */
  mustWait(next: Size, progress: number): boolean {
    return reaches(next, {
      count: Math.max(BACKLOG_MAX.count, progress * this.#large.count + SLICE_MAX.changes),
      sizeBytes: Math.max(BACKLOG_MAX.sizeBytes, progress * this.#large.sizeBytes + SLICE_MAX.bytes),
    });
  }
}

/** True if the changes of a group of entries should be committed before more are added. */
export function fillsGroup(changes: Size): boolean {
  return reaches(changes, GROUP_MAX);
}

function reaches(size: Size, limit: Size): boolean {
  return size.count >= limit.count || size.sizeBytes >= limit.sizeBytes;
}
