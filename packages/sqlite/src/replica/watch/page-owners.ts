/** Finds the b-tree to which a page belongs, using SQLite's pointer map, which records the parent of each page. */
import { FREE_PAGE, mapPageOf, POINTER_BYTES } from '../../file/page-layout.ts';
import type { Page } from '../../file/wal-format.ts';

export interface Pages {
  readonly pageBytes: number;
  readonly readPage: (pageNumber: number) => Page;
}

/** Returns the root pages of the b-trees that contain the given pages. Free pages are ignored. */
export function findRoots(pages: Pages, pageNumbers: Iterable<number>): ReadonlySet<number> {
  const finder = new RootFinder(pages);
  const roots = Array.from(pageNumbers, (number) => finder.find(number));
  return new Set(roots.filter((root) => root !== null));
}

class RootFinder {
  readonly #pages: Pages;
  readonly #firstPage: Uint8Array;
  readonly #maps = new Map<number, DataView>();
  /** Caches the root of every page visited, so that each path is walked only once. */
  readonly #roots = new Map<number, number | null>();

  constructor(pages: Pages) {
    this.#pages = pages;
    this.#firstPage = pages.readPage(1).bytes;
  }

  find(pageNumber: number): number | null {
    const passed = new Set<number>();
    let page = pageNumber;
    let root = this.#roots.get(pageNumber);
    while (root === undefined) {
      passed.add(page);
      const { kind, parent } = this.#readPointer(page);
      if (kind === FREE_PAGE) {
        root = null;
      } else if (parent === 0) {
        root = page;
      } else if (passed.has(parent)) {
        // A cycle can occur only in a corrupt file.
        root = null;
      } else {
        root = this.#roots.get(parent);
      }
      page = parent;
    }
    for (const number of passed) {
      this.#roots.set(number, root);
    }
    return root;
  }

  /**
   * Reads a page's entry in the pointer map. Page 1, the map's own pages and the lock-byte page have no entry, and are
   * treated as roots.
   */
  #readPointer(pageNumber: number): { readonly kind: number; readonly parent: number } {
    const mapPage = mapPageOf(Math.max(2, pageNumber), this.#firstPage);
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
