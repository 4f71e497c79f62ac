/**
 * SQLite's write-ahead log, as https://sqlite.org/walformat.html documents it:
 *
 * ```text
 *   header     0  magic: 37 7F 06 82           checksums add up little-endian words; 83 for big-endian ones
 *              4  format version: 3007000 : u32
 *              8  bytes of a page : u32
 *             12  a count that nobody reads : u32
 *             16  salt: two numbers that change whenever the log is begun anew : u64
 *             24  checksum of the 24 bytes before : u64
 *   frame      0  page number, from 1 : u32
 *              4  pages of the database after this commit; 0 in a frame that is not the last of its commit : u32
 *              8  the salt of the header : u64
 *             16  checksum, counted on from that of the frame before, of the first 8 bytes and the page : u64
 *             24  the page
 *   ...           one frame after the other; from the first that does not fit the header on, all is left over
 * ```
 *
 * All integers are big-endian.
 */
import { ReusedBytes } from '../reused-bytes.ts';

export const WAL_HEADER_BYTES = 32;
export const FRAME_HEADER_BYTES = 24;

const MAGIC = 0x377f0682;
const FORMAT_VERSION = 3_007_000;
const HEADER_CHECKED_BYTES = 24;
const FRAME_CHECKED_BYTES = 8;

/** A page as it is in the file; the first has the number 1. */
export interface Page {
  readonly number: number;
  readonly bytes: Uint8Array;
}

/** What a commit writes, and how many pages the database has afterwards. */
export interface PageCommit {
  readonly pages: readonly Page[];
  readonly pageCount: number;
}

/** SQLite's running checksum: two sums that depend on each other. */
export interface WalChecksum {
  readonly s0: number;
  readonly s1: number;
}

export interface WalSalt {
  readonly salt1: number;
  readonly salt2: number;
}

/** Where a sum begins. */
export const NO_CHECKSUM: WalChecksum = { s0: 0, s1: 0 };

/** Bytes to be written, and the checksum from which the next frame goes on. */
export interface EncodedWal {
  readonly bytes: Uint8Array;
  readonly checksum: WalChecksum;
}

export interface WalFrameHead {
  readonly pageNumber: number;
  /** Pages of the database after the commit that this frame ends; 0 if it ends none. */
  readonly pageCount: number;
  readonly salt: WalSalt;
  readonly checksum: WalChecksum;
}

/** Where the head of a frame begins; the first frame has the number 1. */
export function frameOffset(frameNumber: number, pageBytes: number): number {
  return WAL_HEADER_BYTES + (frameNumber - 1) * (FRAME_HEADER_BYTES + pageBytes);
}

/** The head of a log that begins anew. */
export function encodeWalHeader(pageBytes: number, salt: WalSalt): EncodedWal {
  const bytes = new Uint8Array(WAL_HEADER_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, MAGIC);
  view.setUint32(4, FORMAT_VERSION);
  view.setUint32(8, pageBytes);
  view.setUint32(16, salt.salt1);
  view.setUint32(20, salt.salt2);
  const checksum = addWords(new Int32Array(bytes.buffer, 0, HEADER_CHECKED_BYTES / 4), NO_CHECKSUM);
  view.setUint32(24, checksum.s0);
  view.setUint32(28, checksum.s1);
  return { bytes, checksum };
}

/** The frames of one commit, which go on from `checksum`; at least one page, all of one size. */
export function encodeCommit(
  commit: PageCommit,
  salt: WalSalt,
  checksum: WalChecksum,
  memory: ReusedBytes = new ReusedBytes(),
): EncodedWal {
  const [first] = commit.pages;
  if (first === undefined) {
    throw new RangeError('a commit in the log needs at least one page');
  }
  const pageBytes = first.bytes.byteLength;
  const frameBytes = FRAME_HEADER_BYTES + pageBytes;
  const bytes = memory.take(commit.pages.length * frameBytes);
  const { buffer, byteOffset } = bytes;
  const view = new DataView(buffer, byteOffset);
  let sum = checksum;
  for (const [index, page] of commit.pages.entries()) {
    const at = index * frameBytes;
    const isLast = index === commit.pages.length - 1;
    view.setUint32(at, page.number);
    view.setUint32(at + 4, isLast ? commit.pageCount : 0);
    view.setUint32(at + 8, salt.salt1);
    view.setUint32(at + 12, salt.salt2);
    bytes.set(page.bytes, at + FRAME_HEADER_BYTES);
    sum = addWords(new Int32Array(buffer, byteOffset + at, FRAME_CHECKED_BYTES / 4), sum);
    sum = addWords(new Int32Array(buffer, byteOffset + at + FRAME_HEADER_BYTES, pageBytes / 4), sum);
    view.setUint32(at + 16, sum.s0);
    view.setUint32(at + 20, sum.s1);
  }
  return { bytes, checksum: sum };
}

/** Reads the head of the frame that begins at `at`. */
export function decodeFrameHead(bytes: Uint8Array, at = 0): WalFrameHead {
  const view = new DataView(bytes.buffer, bytes.byteOffset + at, FRAME_HEADER_BYTES);
  return {
    pageNumber: view.getUint32(0),
    pageCount: view.getUint32(4),
    salt: { salt1: view.getUint32(8), salt2: view.getUint32(12) },
    checksum: { s0: view.getUint32(16), s1: view.getUint32(20) },
  };
}

/** Adds an even number of words, as this machine reads them: all that Node.js runs on are little-endian or refused. */
export function addWords(words: Int32Array, { s0, s1 }: WalChecksum): WalChecksum {
  // Signed, so that V8 keeps them in registers.
  let sum0 = s0 | 0;
  let sum1 = s1 | 0;
  for (let index = 0; index < words.length; index += 2) {
    sum0 = (sum0 + (words[index] ?? 0) + sum1) | 0;
    sum1 = (sum1 + (words[index + 1] ?? 0) + sum0) | 0;
  }
  return { s0: sum0 >>> 0, s1: sum1 >>> 0 };
}
