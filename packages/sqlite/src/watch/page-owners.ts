/**
 * Maps pages to the tables that own them. An auto-vacuum database has a pointer map that records the parent of each
 * page (https://sqlite.org/fileformat2.html, "Pointer Map or Ptrmap Pages"):
 *
 * ```text
 *   0  page type : u8    1 root, 2 free, 3 and 4 overflow, 5 non-root b-tree page
 *   1  parent page, 0 for root and free pages : u32
 * ```
 */
import type { Page } from '../file/wal-format.ts';

export interface Pages {
  readonly pageBytes: number;
  readonly readPage: (pageNumber: number) => Page;
}

const POINTER_BYTES = 5;
/** Offset of SQLite's lock-byte page, which never holds data. */
const LOCK_BYTE = 0x40000000;
const FREE = 2;
/** Offset in the database header of the number of reserved bytes per page. */
const RESERVED_AT = 20;

/** Returns the root pages of the b-trees that contain the given pages. Free pages are ignored. */
export function findRoots(pages: Pages, pageNumbers: Iterable<number>): ReadonlySet<number> {
  const finder = new RootFinder(pages);
  return new Set(Array.from(pageNumbers, (number) => finder.find(number)).filter((root) => root !== null));
}

class RootFinder {
  readonly #pages: Pages;
  readonly #pagesOfMap: number;
  readonly #maps = new Map<number, DataView>();
  /** Caches the root of every page visited, so that each path is walked only once. */
  readonly #roots = new Map<number, number | null>();

  constructor(pages: Pages) {
    this.#pages = pages;
    const reserved = pages.readPage(1).bytes[RESERVED_AT] ?? 0;
    this.#pagesOfMap = Math.floor((pages.pageBytes - reserved) / POINTER_BYTES);
  }

  find(pageNumber: number): number | null {
    const passed = new Set<number>();
    let [page, root] = [pageNumber, this.#roots.get(pageNumber)];
    while (root === undefined) {
      passed.add(page);
      const { kind, parent } = this.#readPointer(page);
      if (kind === FREE) {
        root = null;
      } else if (parent === 0) {
        root = page;
      }
      // A cycle can occur only in a corrupt file.
      else {
        root = passed.has(parent) ? null : this.#roots.get(parent);
      }
      page = parent;
    }
    for (const number of passed) {
      this.#roots.set(number, root);
    }
    return root;
  }

  /** Page 1, pointer map pages and the lock-byte page have no entry, and are treated as roots. */
  #readPointer(pageNumber: number): { readonly kind: number; readonly parent: number } {
    const first = pageNumber - ((pageNumber - 2) % (this.#pagesOfMap + 1));
    const lockPage = LOCK_BYTE / this.#pages.pageBytes + 1;
    const mapPage = first === lockPage ? first + 1 : first;
    if (pageNumber <= mapPage) {
      return { kind: 0, parent: 0 };
    }
    let map = this.#maps.get(mapPage);
    if (map === undefined) {
      const { buffer, byteOffset, byteLength } = this.#pages.readPage(mapPage).bytes;
      map = new DataView(buffer, byteOffset, byteLength);
      this.#maps.set(mapPage, map);
    }
    const at = POINTER_BYTES * (pageNumber - mapPage - 1);
    return { kind: map.getUint8(at), parent: map.getUint32(at + 1) };
  }
}
