/** Reads from the log what one commit changed, and what was there before. */
import type { PageReader, WalFrame } from './page-reader.ts';
import { ReusedBytes } from './reused-bytes.ts';
import type { WalEnd } from './wal/index-header.ts';
import type { PageCommit } from './wal/wal-format.ts';

/** What one write changed. */
export interface Group {
  readonly written: PageCommit;
  /** The pages as they were before: appended as a commit they undo the group. */
  readonly replaced: PageCommit;
}

export interface ReadGroup extends Group {
  /** As the log has them. */
  readonly frames: readonly WalFrame[];
}

/**
 * The commit that follows `before` and ends the log, or null if there is more than one. `pages` must know the log up to
 * `before`, and the database file must hold nothing newer.
 */
export function readGroup(
  pages: PageReader,
  before: WalEnd,
  end: WalEnd,
  memory: ReusedBytes = new ReusedBytes(),
): ReadGroup | null {
  const frames = pages.readFrames(before.frameCount, end.frameCount, memory);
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
  const pagesBefore = replaced.map((number) => pages.readPage(number, memory.take(pages.pageBytes)));
  return {
    frames,
    written: { pages: pagesAfter.filter(({ number }) => number <= end.pageCount), pageCount: end.pageCount },
    replaced: { pages: pagesBefore, pageCount: before.pageCount },
  };
}

/** A commit that the database has yet to get, with what it will replace there. */
export function groupOf(
  database: Pick<PageReader, 'readPage'> & Pick<PageCommit, 'pageCount'>,
  written: PageCommit,
): Group {
  const { pageCount } = database;
  const known = written.pages.filter(({ number }) => number <= pageCount);
  return { written, replaced: { pages: known.map(({ number }) => database.readPage(number)), pageCount } };
}
