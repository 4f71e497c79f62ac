/**
 * Combines consecutive batches of page changes from other nodes into one commit in SQLite's WAL. Each appended commit
 * empties the page caches of all connections, and most batches change the same few pages. A lagging node that applied
 * the batches one at a time would barely catch up.
 */
import type { PageSource } from '../file/batch/batch-codec.ts';
import { BufferArena } from '../file/buffer-arena.ts';
import {
  type Checksum,
  checkApplied,
  formatChecksum,
  type HashedState,
  stateAfter,
  withHashes,
} from '../file/page-checksums.ts';
import type { ReplicaFile } from '../file/replica-file.ts';
import type { Page, PageStream } from '../file/wal-format.ts';

/** The buffer is flushed once it holds this many pages. */
const PAGES_MAX = 1024;

/** Holds the pages of applied batches until `append` writes them to the file. Its reads include the buffered pages. */
export class ApplyBuffer implements PageSource {
  readonly #file: ReplicaFile;
  readonly #pages = new Map<number, Required<Page>>();
  readonly #arena = new BufferArena();
  #pageCount: number | null = null;
  /**
   * The checksum and the used page count of the database after the buffered batches. Null while the buffer is empty.
   */
  #state: Omit<HashedState, 'hashOf'> | null = null;

  constructor(file: ReplicaFile) {
    this.#file = file;
  }

  get pageBytes(): number {
    return this.#file.pageBytes;
  }

  get pageCount(): number {
    return this.#pageCount ?? this.#file.pageCount;
  }

  get isEmpty(): boolean {
    return this.#pageCount === null;
  }

  readPage(pageNumber: number, into: Uint8Array = new Uint8Array(this.pageBytes)): Page {
    const page = this.#pages.get(pageNumber);
    if (page === undefined) {
      return this.#file.readPage(pageNumber, into);
    }
    into.set(page.bytes);
    return { number: pageNumber, bytes: into };
  }

  readVerifiedPage(pageNumber: number, into?: Uint8Array): Page {
    return this.#pages.has(pageNumber)
      ? this.readPage(pageNumber, into)
      : this.#file.readVerifiedPage(pageNumber, into);
  }

  /**
   * Atomically adds a batch. Returns the numbers of the pages that it changes.
   * @throws ReplicaFileError `DIVERGED` unless the database then has the checksum `expected`
   */
  add({ read, length, pageCount }: PageStream, expected: Checksum): readonly number[] {
    if (this.#pages.size >= PAGES_MAX) {
      this.append();
    }
    if (this.isEmpty) {
      this.#arena.reset();
    }
    const pages = withHashes(read(length, this.#arena));
    const { hashes } = this.#file;
    const { sum, usedPages } = this.#state ?? hashes;
    const hashOf = (number: number): bigint => this.#pages.get(number)?.hash ?? hashes.hashOf(number);
    const state = stateAfter({ sum, usedPages, hashOf }, { pages, pageCount });
    checkApplied(formatChecksum(state.sum), expected);
    const changed = pages.filter(({ number, hash }) => hash !== hashOf(number));
    // Before a batch shrinks the database, write out the buffered pages: a commit cannot contain pages beyond the end
    // of the database.
    if (pageCount < this.pageCount) {
      this.append();
    }
    for (const page of pages) {
      this.#pages.set(page.number, page);
    }
    this.#pageCount = pageCount;
    this.#state = state;
    return changed.map(({ number }) => number);
  }

  /** Appends the buffered pages to the file. If that fails, they remain buffered. */
  append(): void {
    if (this.#pageCount !== null) {
      this.#file.append({ pages: [...this.#pages.values()], pageCount: this.#pageCount });
      this.#pages.clear();
      this.#pageCount = null;
      this.#state = null;
    }
  }
}
