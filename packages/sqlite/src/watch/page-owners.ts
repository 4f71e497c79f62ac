/**
 * Finds the table to which a page belongs. A database from which pages can be given back has pages with pointers, from each
 * page to the one that refers to it (https://sqlite.org/fileformat2.html, "Pointer Map or Ptrmap Pages"):
 *
 * ```text
 *   0  what the page is : u8    1 root, 2 free, 3 and 4 rest of a long row, 5 other part of a table or index
 *   1  the page that refers to it, 0 for a root and a free page : u32
 * ```
 */
import type { Page } from '../file/wal-format.ts';

export interface Pages {
  readonly pageBytes: number;
  readonly readPage: (pageNumber: number) => Page;
}

const POINTER_BYTES = 5;
/** The page at this byte is never used: SQLite has its locks there. */
const LOCK_BYTE = 0x40000000;
const FREE = 2;
/** Of the first page the bytes 20: how many of each page are not used. */
const RESERVED_AT = 20;

/** The root pages of what these pages belong to; those that are free belong to nothing. */
export function findRoots(pages: Pages, pageNumbers: Iterable<number>): ReadonlySet<number> {
  const finder = new RootFinder(pages);
  return new Set(Array.from(pageNumbers, (number) => finder.find(number)).filter((root) => root !== null));
}

class RootFinder {
  readonly #pages: Pages;
  readonly #pagesOfMap: number;
  readonly #maps = new Map<number, DataView>();
  /** By each page that was passed on the way, so that the way is gone once. */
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
      // A circle would be a damaged file.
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

  /** The first page, the pages of pointers, and that of the locks have none: they count as roots. */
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
