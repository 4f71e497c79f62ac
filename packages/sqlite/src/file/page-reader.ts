/** Finds the newest copy of a page: in a frame of the log, or else in the database file. */
import { BufferArena } from './buffer-arena.ts';
import type { OpenFiles } from './open-files.ts';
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

  /** Notes the frames after `afterFrame`, up to `lastFrame`. */
  indexWal(afterFrame: number, lastFrame: number): void {
    for (let frame = afterFrame + 1; frame <= lastFrame; frame += 1) {
      this.#frameOfPage.set(this.#readHead(frame).pageNumber, frame);
    }
  }

  /** The commit before the one that ends the log, or the empty log; null if the log has no commit at all. */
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

  /** Notes frames that were read. */
  indexFrames(frames: readonly WalFrame[]): void {
    for (const { number, head } of frames) {
      this.#frameOfPage.set(head.pageNumber, number);
    }
  }

  /** Notes a commit that is in the log from `firstFrame` on, page by page. */
  indexCommit(firstFrame: number, pages: readonly Page[]): void {
    for (const [index, { number }] of pages.entries()) {
      this.#frameOfPage.set(number, firstFrame + index);
    }
  }

  /** To be called when the log begins anew: all pages are in the database file. */
  clearIndex(): void {
    this.#frameOfPage.clear();
  }

  /** The frames after `afterFrame`, up to `lastFrame`. */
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

  /** `count` pages from `first` on, one after the other. */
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

/** Reads from the log what one commit changed, and what was there before. */

/** What one write changed. */
export interface Batch {
  readonly written: PageCommit;
  /** The pages as they were before: appended as a commit they undo the group. */
  readonly replaced: PageCommit;
}

export interface ReadBatch extends Batch {
  /** As the log has them. */
  readonly frames: readonly WalFrame[];
}

/**
 * The commit that follows `before` and ends the log, or null if there is more than one. `pages` must know the log up to
 * `before`, and the database file must hold nothing newer.
 */
export function readBatch(
  pages: PageReader,
  before: WalEnd,
  end: WalEnd,
  arena: BufferArena = new BufferArena(),
): ReadBatch | null {
  const frames = pages.readFrames(before.frameCount, end.frameCount, arena);
  const commitFrame = frames.find(({ head }) => head.pageCount > 0);
  if (commitFrame?.number !== end.frameCount) {
    return null;
  }
  // A page that did not fit into SQLite's cache may be in the log more than once: the last one counts. It may even have
  // been given back since; then it is beyond the end. Pages that were given back are still where they were before.
  const written = new Map(frames.map(({ head, bytes }) => [head.pageNumber, bytes]));
  const pagesAfter = Array.from(written, ([number, bytes]) => ({ number, bytes }));
  const known = [...written.keys()].filter((number) => number <= before.pageCount);
  // A commit needs a page, also if it only gives back those of the group.
  const replaced = known.length > 0 ? known : [1];
  const pagesBefore = replaced.map((number) => pages.readPage(number, arena.allocate(pages.pageBytes)));
  return {
    frames,
    written: { pages: pagesAfter.filter(({ number }) => number <= end.pageCount), pageCount: end.pageCount },
    replaced: { pages: pagesBefore, pageCount: before.pageCount },
  };
}

/** A commit that the database has yet to get, with what it will replace there. */
export function batchOf(
  database: Pick<PageReader, 'readPage'> & Pick<PageCommit, 'pageCount'>,
  written: PageCommit,
): Batch {
  const { pageCount } = database;
  const known = written.pages.filter(({ number }) => number <= pageCount);
  return { written, replaced: { pages: known.map(({ number }) => database.readPage(number)), pageCount } };
}
