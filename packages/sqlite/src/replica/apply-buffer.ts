/**
 * Groups of other nodes that go into the file as one commit. Each commit makes SQLite read all of its log again, and most
 * groups change the same few pages: one by one, a node that is behind would hardly gain on those that write.
 */
import type { PageSource } from '../batch/batch-codec.ts';
import { decodeAnyBatch } from '../batch/large-batch.ts';
import { BufferArena } from '../file/buffer-arena.ts';
import type { ReplicaFile } from '../file/replica-file.ts';
import type { Page, PageCommit } from '../file/wal-format.ts';

/** No more wait in memory. */
const PAGES_MAX = 1024;

/** The file as it will be. */
export class ApplyBuffer implements PageSource {
  readonly #file: ReplicaFile;
  readonly #pages = new Map<number, Page>();
  readonly #arena = new BufferArena();
  #pageCount: number | null = null;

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

  /** Adds all of a group or nothing, and returns its pages, which are valid until the next call. As `decodeAnyGroup`. */
  add(changes: Uint8Array): PageCommit | null {
    if (this.#pages.size >= PAGES_MAX) {
      this.append();
    }
    if (this.isEmpty) {
      this.#arena.reset();
    }
    const commit = decodeAnyBatch(changes, this, this.#arena);
    if (commit === null) {
      return null;
    }
    const { pages, pageCount } = commit;
    // A commit has no pages behind its end.
    if (pageCount < this.pageCount) {
      this.append();
    }
    for (const page of pages) {
      this.#pages.set(page.number, page);
    }
    this.#pageCount = pageCount;
    return commit;
  }

  /** Gives the file what was added. If that fails, it is still to be given. */
  append(): void {
    if (this.#pageCount !== null) {
      this.#file.append({ pages: [...this.#pages.values()], pageCount: this.#pageCount });
      this.#pages.clear();
      this.#pageCount = null;
    }
  }
}
