/**
 * The checksum of a database's contents. Each page that SQLite uses has a 64-bit hash of its number and its bytes, and
 * the checksum is the XOR of these hashes. A commit can therefore update the checksum by hashing only the pages that it
 * writes, as in the LTX format of LiteFS and Litestream (https://github.com/superfly/ltx).
 *
 * The hashes of the pages are saved in `db-checksums`, 8 little-endian bytes each, before every checkpoint. That file
 * is therefore up to date for all pages that are not in the WAL. The pages in the WAL are hashed when the database is
 * opened. `db-checksums` is only a cache, and normally needs no sync. The log and the metadata file `db-node` record
 * the expected checksum. If the saved hashes do not result in that checksum, they are recomputed from the pages.
 */
import { closeSync, constants, fdatasyncSync, openSync, readFileSync, writeSync } from 'node:fs';
import { fileModeFor } from 'zlayer-consensus/toolkit';
import { ReplicaFileError } from '../sql/errors.ts';
import { lockPageOf, readUsedPages } from './page-layout.ts';
import { inSteps } from './steps.ts';
import type { Page, PageCommit } from './wal-format.ts';

/** 16 hexadecimal digits. */
export type Checksum = string;

export const CHECKSUM_BYTES = 8;

/** The hashes are saved in blocks of this many pages. */
const BLOCK_PAGES = 512;

/** The hashes of one state of a database. */
export interface HashedState {
  /** The XOR of the hashes of the first `usedPages` pages. */
  readonly sum: bigint;
  /**
   * The page count in SQLite's header. Pages beyond it are *staged*: they hold the parts of an unfinished import or
   * large batch. They have a hash, but are not part of `sum`.
   */
  readonly usedPages: number;
  hashOf(pageNumber: number): bigint;
}

export class PageChecksums implements HashedState {
  /**
   * The hashes of the pages, with page 1 at index 0. The array does not shrink with the database, because undoing a
   * batch brings back the pages that the batch truncated.
   */
  #hashes: BigUint64Array;
  #sum = 0n;
  #usedPages = 0;
  readonly #unsavedBlocks = new Set<number>();
  #lastUnsavedPage = 0;

  constructor(hashes: BigUint64Array = new BigUint64Array(0)) {
    this.#hashes = hashes;
  }

  /** Reads the hashes that were saved for the database at `path`. Returns null if there are none. */
  static load(path: string): PageChecksums | null {
    try {
      const bytes = readFileSync(checksumsPathOf(path));
      const hashes = new BigUint64Array(Math.floor(bytes.byteLength / CHECKSUM_BYTES));
      bytes.copy(new Uint8Array(hashes.buffer));
      return new PageChecksums(hashes);
    } catch (error) {
      if (Object(error).code !== 'ENOENT') {
        throw error;
      }
      return null;
    }
  }

  get sum(): bigint {
    return this.#sum;
  }

  get usedPages(): number {
    return this.#usedPages;
  }

  get checksum(): Checksum {
    return formatChecksum(this.#sum);
  }

  hashOf(pageNumber: number): bigint {
    return this.#hashes[pageNumber - 1] ?? 0n;
  }

  matches(page: Page): boolean {
    return hashPage(page) === this.hashOf(page.number);
  }

  /** Records new contents of pages. */
  update({ pages, pageCount }: PageCommit): void {
    for (const stepPages of inSteps(pages)) {
      this.#record(withHashes(stepPages), pageCount);
    }
  }

  #record(pages: readonly Required<Page>[], pageCount: number): void {
    const { sum, usedPages } = stateAfter(this, { pages, pageCount });
    this.#sum = sum;
    this.#usedPages = usedPages;
    for (const { number, hash } of pages) {
      if (number > this.#hashes.length) {
        const larger = new BigUint64Array(Math.max(number, 2 * this.#hashes.length));
        larger.set(this.#hashes);
        this.#hashes = larger;
      }
      this.#hashes[number - 1] = hash;
      this.#unsavedBlocks.add(Math.floor((number - 1) / BLOCK_PAGES));
      this.#lastUnsavedPage = Math.max(this.#lastUnsavedPage, number);
    }
  }

  /** Sets how many of the hashes are part of the sum. `update` does that only if it is given the first page. */
  setUsedPages(usedPages: number): void {
    this.#sum = resizedSum(this, usedPages);
    this.#usedPages = usedPages;
  }

  /** Returns a copy that later commits do not change. */
  clone(): PageChecksums {
    const copy = new PageChecksums(this.#hashes.slice());
    copy.#sum = this.#sum;
    copy.#usedPages = this.#usedPages;
    copy.#lastUnsavedPage = this.#lastUnsavedPage;
    for (const block of this.#unsavedBlocks) {
      copy.#unsavedBlocks.add(block);
    }
    return copy;
  }

  /** Writes the hashes that have changed to the file for the database at `path`. */
  save(path: string): void {
    if (this.#unsavedBlocks.size === 0) {
      return;
    }
    const file = checksumsPathOf(path);
    const descriptor = openSync(file, constants.O_WRONLY | constants.O_CREAT, fileModeFor(file));
    try {
      for (const block of this.#unsavedBlocks) {
        const hashes = this.#hashes.subarray(block * BLOCK_PAGES, (block + 1) * BLOCK_PAGES);
        let done = 0;
        while (done < hashes.byteLength) {
          done += writeSync(descriptor, hashes, done, hashes.byteLength - done, hashes.byteOffset + done);
        }
      }
      // Sync if staged pages have changed. The checksum does not cover them, so the loss of their hashes would go
      // unnoticed at the next start, and the pages would later seem damaged.
      if (this.#lastUnsavedPage > this.#usedPages) {
        fdatasyncSync(descriptor);
      }
    } finally {
      closeSync(descriptor);
    }
    this.#unsavedBlocks.clear();
    this.#lastUnsavedPage = 0;
  }
}

export function checksumsPathOf(databasePath: string): string {
  return `${databasePath}-checksums`;
}

export function formatChecksum(sum: bigint): Checksum {
  return sum.toString(16).padStart(2 * CHECKSUM_BYTES, '0');
}

export function damagedPageError(pageNumber: number, cause?: unknown): ReplicaFileError {
  const problem = cause === undefined ? 'it does not match its checksum' : cause;
  return new ReplicaFileError('DIVERGED', `page ${pageNumber} of the database is damaged: ${problem}`, cause);
}

/** @throws ReplicaFileError `DIVERGED` unless applying a batch has resulted in the checksum that its entry names */
export function checkApplied(found: Checksum, expected: Checksum): void {
  if (found !== expected) {
    const result = `the checksum ${found} in place of ${expected}`;
    throw new ReplicaFileError('DIVERGED', `a page of the database is damaged: applying a batch gives ${result}`);
  }
}

/** Splits `chunk` into consecutive pages, numbered from `first`. */
export function pagesOf(first: number, chunk: Uint8Array, pageBytes: number): readonly Page[] {
  return Array.from({ length: Math.floor(chunk.byteLength / pageBytes) }, (_, index) => ({
    number: first + index,
    bytes: chunk.subarray(index * pageBytes, (index + 1) * pageBytes),
  }));
}

export function withHashes(pages: readonly Page[]): readonly Required<Page>[] {
  return pages.map(({ number, bytes, hash }) => ({ number, bytes, hash: hash ?? hashPage({ number, bytes }) }));
}

/** Returns the sum and the used page count that result from applying a commit to `state`, which is not modified. */
export function stateAfter(
  state: HashedState,
  { pages, pageCount }: { readonly pages: readonly Required<Page>[]; readonly pageCount: number },
): Omit<HashedState, 'hashOf'> {
  const first = pages.find(({ number }) => number === 1);
  // Cap the header's page count, which can have any value if the header is damaged.
  const usedPages = first === undefined ? state.usedPages : Math.min(readUsedPages(first.bytes), pageCount);
  let sum = resizedSum(state, usedPages);
  for (const { number, hash } of pages) {
    if (number <= usedPages) {
      sum ^= state.hashOf(number) ^ hash;
    }
  }
  return { sum, usedPages };
}

/** Returns the sum of `state` if it had `usedPages` pages. XOR both adds a hash and removes it. */
function resizedSum(state: HashedState, usedPages: number): bigint {
  let { sum } = state;
  const first = Math.min(state.usedPages, usedPages) + 1;
  const last = Math.max(state.usedPages, usedPages);
  for (let number = first; number <= last; number += 1) {
    sum ^= state.hashOf(number);
  }
  return sum;
}

/** Returns the hash of a page. SQLite never writes the lock-byte page, so its hash is 0, as for any unrecorded page. */
export function hashPage({ number, bytes }: Page): bigint {
  return number === lockPageOf(bytes.byteLength) ? 0n : murmurHash(bytes, number);
}

const C1 = 0x239b961b;
const C2 = 0xab0e9789 | 0;
const C3 = 0x38b34ae5;
const C4 = 0xa1e38b93 | 0;

/**
 * The first 64 bits of MurmurHash3_x86_128 (https://github.com/aappleby/smhasher), for input whose length is a multiple
 * of 16 bytes. Node.js has no fast 64-bit hash: SHA-256 takes several times as long, and with a CRC, which is linear,
 * the same flipped bit in two pages would cancel out.
 */
function murmurHash(bytes: Uint8Array, seed: number): bigint {
  const aligned = bytes.byteOffset % 4 === 0 ? bytes : new Uint8Array(bytes);
  const words = new Int32Array(aligned.buffer, aligned.byteOffset, aligned.byteLength / 4);
  let h1 = seed | 0;
  let h2 = h1;
  let h3 = h1;
  let h4 = h1;
  for (let at = 0; at < words.length; at += 4) {
    h1 ^= Math.imul(rotate(Math.imul(words[at] ?? 0, C1), 15), C2);
    h1 = (Math.imul(rotate(h1, 19) + h2, 5) + 0x561ccd1b) | 0;
    h2 ^= Math.imul(rotate(Math.imul(words[at + 1] ?? 0, C2), 16), C3);
    h2 = (Math.imul(rotate(h2, 17) + h3, 5) + 0x0bcaa747) | 0;
    h3 ^= Math.imul(rotate(Math.imul(words[at + 2] ?? 0, C3), 17), C4);
    h3 = (Math.imul(rotate(h3, 15) + h4, 5) + (0x96cd1c35 | 0)) | 0;
    h4 ^= Math.imul(rotate(Math.imul(words[at + 3] ?? 0, C4), 18), C1);
    h4 = (Math.imul(rotate(h4, 13) + h1, 5) + 0x32ac3b17) | 0;
  }
  const length = bytes.byteLength;
  const sum = ((h1 ^ length) + (h2 ^ length) + (h3 ^ length) + (h4 ^ length)) | 0;
  const second = avalanche((h2 ^ length) + sum);
  const low = avalanche(sum) + second + avalanche((h3 ^ length) + sum) + avalanche((h4 ^ length) + sum);
  const high = low + second;
  return (BigInt(high >>> 0) << 32n) | BigInt(low >>> 0);
}

function rotate(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}

function avalanche(word: number): number {
  const once = Math.imul(word ^ (word >>> 16), 0x85ebca6b);
  const twice = Math.imul(once ^ (once >>> 13), 0xc2b2ae35);
  return twice ^ (twice >>> 16);
}
