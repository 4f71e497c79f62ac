/** Reads the latest version of a page from the WAL or the database file, and extracts batches from the WAL. */
import { BufferArena } from './buffer-arena.ts';
import type { OpenFiles } from './open-files.ts';
import { FREE_PAGE, lockPageOf, mapPageOf, POINTER_BYTES } from './page-layout.ts';
import {
  decodeFrameHead,
  FRAME_HEADER_BYTES,
  frameOffset,
  type Page,
  type PageCommit,
  type WalEnd,
  type WalFrameHead,
} from './wal-format.ts';

export interface WalFrame {
  readonly number: number;
  readonly head: WalFrameHead;
  readonly bytes: Uint8Array;
}

export class PageReader {
  readonly #files: OpenFiles;
  readonly #pageBytes: number;
  readonly #frameOfPage = new Map<number, number>();
  readonly #head = new Uint8Array(FRAME_HEADER_BYTES);

  constructor(files: OpenFiles, pageBytes: number) {
    this.#files = files;
    this.#pageBytes = pageBytes;
  }

  /** Indexes the frames after `afterFrame`, up to and including `lastFrame`. */
  indexWal(afterFrame: number, lastFrame: number): void {
    for (let frame = afterFrame + 1; frame <= lastFrame; frame += 1) {
      this.#frameOfPage.set(this.#readHead(frame).pageNumber, frame);
    }
  }

  /** Returns the end of the WAL as it was before its last commit, or null if the WAL has no commits. */
  findCommitBefore(end: WalEnd): WalEnd | null {
    if (end.frameCount === 0) {
      return null;
    }
    for (let frame = end.frameCount - 1; frame > 0; frame -= 1) {
      const { pageCount, checksum } = this.#readHead(frame);
      if (pageCount > 0) {
        return { ...end, frameCount: frame, pageCount, checksum };
      }
    }
    return { ...end, frameCount: 0, pageCount: this.#files.databaseBytes() / this.#pageBytes };
  }

  /** True if a page of the commits between `before` and `end` contains `text`. */
  contains(before: WalEnd, end: WalEnd, text: string): boolean {
    const page = Buffer.alloc(this.#pageBytes);
    for (let frame = end.frameCount; frame > before.frameCount; frame -= 1) {
      this.#files.readWal(frameOffset(frame, this.#pageBytes) + FRAME_HEADER_BYTES, page);
      if (page.includes(text)) {
        return true;
      }
    }
    return false;
  }

  /** Indexes frames that were already read. */
  indexFrames(frames: readonly WalFrame[]): void {
    for (const { number, head } of frames) {
      this.#frameOfPage.set(head.pageNumber, number);
    }
  }

  /** Indexes a commit whose pages were written to consecutive frames, beginning at `firstFrame`. */
  indexCommit(firstFrame: number, pages: readonly Page[]): void {
    for (const [index, { number }] of pages.entries()) {
      this.#frameOfPage.set(number, firstFrame + index);
    }
  }

  /** The numbers of the pages that are in the WAL. */
  get walPages(): readonly number[] {
    return [...this.#frameOfPage.keys()];
  }

  /** Call when the WAL restarts, at which point all pages are in the database file. */
  clearIndex(): void {
    this.#frameOfPage.clear();
  }

  /** Reads the frames after `afterFrame`, up to and including `lastFrame`. */
  readFrames(afterFrame: number, lastFrame: number, arena: BufferArena): readonly WalFrame[] {
    const frameBytes = FRAME_HEADER_BYTES + this.#pageBytes;
    const offset = frameOffset(afterFrame + 1, this.#pageBytes);
    const bytes = this.#files.readWal(offset, arena.allocate((lastFrame - afterFrame) * frameBytes));
    return Array.from({ length: lastFrame - afterFrame }, (_, index) => {
      const at = index * frameBytes;
      return {
        number: afterFrame + 1 + index,
        head: decodeFrameHead(bytes, at),
        bytes: bytes.subarray(at + FRAME_HEADER_BYTES, at + frameBytes),
      };
    });
  }

  get pageBytes(): number {
    return this.#pageBytes;
  }

  readPage(pageNumber: number, into: Uint8Array = new Uint8Array(this.#pageBytes)): Page {
    const frame = this.#frameOfPage.get(pageNumber);
    const bytes =
      frame === undefined
        ? this.#files.readDatabase((pageNumber - 1) * this.#pageBytes, into)
        : this.#files.readWal(frameOffset(frame, this.#pageBytes) + FRAME_HEADER_BYTES, into);
    return { number: pageNumber, bytes };
  }

  /** Reads `count` consecutive pages, beginning at page `first`, into one buffer. */
  readPages(first: number, count: number): Uint8Array {
    const bytes = this.#files.readDatabase((first - 1) * this.#pageBytes, new Uint8Array(count * this.#pageBytes));
    for (const number of this.#frameOfPage.keys()) {
      if (number >= first && number < first + count) {
        bytes.set(this.readPage(number).bytes, (number - first) * this.#pageBytes);
      }
    }
    return bytes;
  }

  #readHead(frame: number): WalFrameHead {
    return decodeFrameHead(this.#files.readWal(frameOffset(frame, this.#pageBytes), this.#head));
  }
}

/** The pages changed by one or more SQLite commits, each with any number of application transactions. */
export interface Batch {
  readonly written: PageCommit;
  /** The previous contents of those pages. Appending them as a commit undoes the batch. */
  readonly replaced: PageCommit;
}

export interface ReadBatch extends Batch {
  /** The WAL frames of the commits. */
  readonly frames: readonly WalFrame[];
}

/**
 * Reads the commits between `before` and `end` as one batch. `pages` must have indexed the WAL up to `before`, and the
 * database file must contain nothing newer.
 */
export function readBatch(
  pages: PageReader,
  before: WalEnd,
  end: WalEnd,
  arena: BufferArena = new BufferArena(),
): ReadBatch {
  const frames = pages.readFrames(before.frameCount, end.frameCount, arena);
  // A page that was spilled from SQLite's cache may appear in several frames, of which the last is current. It may also
  // have been truncated since, and is then filtered out below. Truncated pages remain readable at their old location.
  const written = new Map(frames.map(({ head, bytes }) => [head.pageNumber, bytes]));
  const pagesAfter = Array.from(written, ([number, bytes]) => ({ number, bytes }));
  // SQLite does not write a page that one transaction has added and freed. It still needs a hash, and the same contents on
  // all nodes. The lock-byte page needs neither.
  for (let number = before.pageCount + 1; number <= end.pageCount; number += 1) {
    if (!written.has(number) && number !== lockPageOf(pages.pageBytes)) {
      pagesAfter.push(pages.readPage(number, arena.allocate(pages.pageBytes)));
    }
  }
  const known = [...written.keys()].filter((number) => number <= before.pageCount);
  // A commit needs at least one page, even if undoing the batch only shrinks the database.
  const replaced = known.length > 0 ? known : [1];
  const pagesBefore = replaced.map((number) => pages.readPage(number, arena.allocate(pages.pageBytes)));
  return {
    frames,
    written: { pages: pagesAfter.filter(({ number }) => number <= end.pageCount), pageCount: end.pageCount },
    replaced: { pages: pagesBefore, pageCount: before.pageCount },
  };
}

/**
 * Combines consecutive batches. The first must not have shrunk the database: the second would reuse the truncated pages
 * as new ones, and neither would have their old contents.
 */
export function mergeBatches(first: Batch, second: Batch): Batch {
  const lastOfEach = (pages: readonly Page[], pageCount: number): PageCommit => {
    const kept = pages.filter(({ number }) => number <= pageCount);
    return { pages: [...new Map(kept.map((page) => [page.number, page])).values()], pageCount };
  };
  return {
    written: lastOfEach([...first.written.pages, ...second.written.pages], second.written.pageCount),
    replaced: lastOfEach([...second.replaced.pages, ...first.replaced.pages], first.replaced.pageCount),
  };
}

/** Pairs a commit that has not been appended yet with the pages that it will replace. */
export function batchOf(
  database: Pick<PageReader, 'readPage'> & Pick<PageCommit, 'pageCount'>,
  written: PageCommit,
): Batch {
  const { pageCount } = database;
  const known = written.pages.filter(({ number }) => number <= pageCount);
  return { written, replaced: { pages: known.map(({ number }) => database.readPage(number)), pageCount } };
}

/** Returns the pages that a batch has freed or truncated without writing them. */
export function findFreedPages({ written, replaced }: Batch): readonly number[] {
  const length = Math.max(0, replaced.pageCount - written.pageCount);
  const freed = Array.from({ length }, (_, index) => written.pageCount + 1 + index);
  const after = new Map(written.pages.map(({ number, bytes }) => [number, bytes]));
  // The header counts the free pages, so a batch that frees one writes it.
  const firstPage = after.get(1);
  for (const { number, bytes: before } of replaced.pages) {
    const map = after.get(number);
    if (map !== undefined && firstPage !== undefined && number > 1 && mapPageOf(number, firstPage) === number) {
      for (let at = 0; at + POINTER_BYTES <= map.byteLength; at += POINTER_BYTES) {
        if (map[at] === FREE_PAGE && before[at] !== FREE_PAGE) {
          freed.push(number + 1 + at / POINTER_BYTES);
        }
      }
    }
  }
  const known = new Set(replaced.pages.map(({ number }) => number));
  return freed.filter((number) => number <= replaced.pageCount && !known.has(number));
}
