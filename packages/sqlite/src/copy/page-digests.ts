/** One piece of a file, told to a node that has an older one: only the pages whose digests differ travel. */
import { hash } from 'node:crypto';
import { PAGE_BYTES } from '../database-file.ts';

/** Null stands for a page that the other side has. */
export type ChangedPages = readonly (Uint8Array | null)[];

/** Not CRC-32: among millions of changed pages, one would pass for unchanged now and then. */
export function digestPages(piece: Uint8Array): readonly string[] {
  return pagesOf(piece).map(digest);
}

export function findChangedPages(piece: Uint8Array, digests: readonly string[]): ChangedPages {
  return pagesOf(piece).map((page, index) => (index < digests.length && digest(page) === digests[index] ? null : page));
}

export function mergePages(own: Uint8Array, changed: ChangedPages): Uint8Array {
  return Buffer.concat(changed.map((page, index) => page ?? pageOf(own, index)));
}

function digest(page: Uint8Array): string {
  return hash('sha256', page, 'base64');
}

function pagesOf(piece: Uint8Array): readonly Uint8Array[] {
  return Array.from({ length: piece.byteLength / PAGE_BYTES }, (_, index) => pageOf(piece, index));
}

function pageOf(piece: Uint8Array, index: number): Uint8Array {
  return piece.subarray(index * PAGE_BYTES, (index + 1) * PAGE_BYTES);
}
