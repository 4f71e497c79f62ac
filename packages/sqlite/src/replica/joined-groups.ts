/**
 * Groups of other nodes that go into the file as one commit. Each commit makes SQLite read all of its log again, and most
 * groups change the same few pages: one by one, a node that is behind would hardly gain on those that write.
 */
import type { PageSource } from '../group/group-bytes.ts';
import type { ReplicaFile } from '../replica-file.ts';
import type { Page, PageCommit } from '../wal/wal-format.ts';

/** No more wait in memory. */
const PAGES_MAX = 1024;

/** The file as it will be. */
export class JoinedGroups implements PageSource {
  readonly #file: ReplicaFile;
  #pages = new Map<number, Page>();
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

  readPage(pageNumber: number): Page {
    return this.#pages.get(pageNumber) ?? this.#file.readPage(pageNumber);
  }

  add({ pages, pageCount }: PageCommit): void {
    // A commit has no pages behind its end.
    if (pageCount < this.pageCount || this.#pages.size >= PAGES_MAX) {
      this.append();
    }
    for (const page of pages) {
      this.#pages.set(page.number, page);
    }
    this.#pageCount = pageCount;
  }

  /** Gives the file what was added. */
  append(): void {
    if (this.#pageCount !== null) {
      const commit = { pages: [...this.#pages.values()], pageCount: this.#pageCount };
      this.#pages = new Map();
      this.#pageCount = null;
      this.#file.append(commit);
    }
  }
}
