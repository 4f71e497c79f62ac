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
import { BufferArena } from './buffer-arena.ts';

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
  arena: BufferArena = new BufferArena(),
): EncodedWal {
  const [first] = commit.pages;
  if (first === undefined) {
    throw new RangeError('a commit in the log needs at least one page');
  }
  const pageBytes = first.bytes.byteLength;
  const frameBytes = FRAME_HEADER_BYTES + pageBytes;
  const bytes = arena.allocate(commit.pages.length * frameBytes);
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

/**
 * The header of SQLite's WAL index, the file `-shm`: what every connection takes for the newest commit. It is read here
 * and never written, except that zeros make it invalid: the next reader then rebuilds the whole index from the log, as
 * after a crash (https://sqlite.org/walformat.html, "The WAL-Index File Format" and "Recovery").
 *
 * ```text
 *    0  version: 3007000 : u32
 *   12  1 once there is an index : u8
 *   13  1 if the log has big-endian checksums : u8
 *   14  bytes of a page, 1 for 65536 : u16
 *   16  frames up to the newest commit : u32
 *   20  pages of the database after it : u32
 *   24  checksum of its last frame : u64
 *   32  salt, byte by byte as in the log : u64
 *   40  checksum of the 40 bytes before : u64
 *   48  all of it once more
 *   96  frames that were copied into the database file : u32
 * ```
 *
 * Integers are in the machine's byte order, which is little-endian here.
 */

const COPY_BYTES = 48;
const CHECKED_BYTES = 40;
const INDEX_VERSION = 3_007_000;

export const INDEX_HEADER_BYTES: number = 2 * COPY_BYTES;
export const BACKFILLED_AT = 96;

/** How far the log goes: a state of the database. */
export interface WalEnd {
  /** Frames up to the newest commit; 0 if the log is empty, or all of it is in the file and it begins anew. */
  readonly frameCount: number;
  /** Pages of the database; 0 if only the size of the file tells. */
  readonly pageCount: number;
  /** Of the newest commit; stays when the log begins anew. */
  readonly checksum: WalChecksum;
  /** For the next frame, or the next log if there is no frame. */
  readonly salt: WalSalt;
}

/** The newest commit, or null while the header is invalid: it is being written, or the index is to be rebuilt. */
export function decodeIndexHeader(bytes: Uint8Array): WalEnd | null {
  const copies = [bytes.subarray(0, COPY_BYTES), bytes.subarray(COPY_BYTES, INDEX_HEADER_BYTES)] as const;
  if (Buffer.compare(...copies) !== 0) {
    return null;
  }
  const view = new DataView(bytes.buffer, bytes.byteOffset);
  const sum = addWords(new Int32Array(bytes.slice(0, CHECKED_BYTES).buffer), NO_CHECKSUM);
  if (view.getUint8(12) === 0 || view.getUint32(40, true) !== sum.s0 || view.getUint32(44, true) !== sum.s1) {
    return null;
  }
  const version = view.getUint32(0, true);
  if (version !== INDEX_VERSION || view.getUint8(13) !== 0) {
    throw new RangeError(`this SQLite has a WAL index of version ${version}, which is not known here`);
  }
  return {
    frameCount: view.getUint32(16, true),
    pageCount: view.getUint32(20, true),
    checksum: { s0: view.getUint32(24, true), s1: view.getUint32(28, true) },
    salt: { salt1: view.getUint32(32), salt2: view.getUint32(36) },
  };
}

/** Whether nothing was committed between the two: they are the same, or the log only began anew. */
export function hasSameContent(left: WalEnd, found: WalEnd): boolean {
  const isSameCommit = left.checksum.s0 === found.checksum.s0 && left.checksum.s1 === found.checksum.s1;
  return isSameCommit && left.pageCount === found.pageCount && (isSameWal(left, found) || found.frameCount === 0);
}

/** Whether the frames of one are also frames of the other. */
export function isSameWal(left: WalEnd, found: WalEnd): boolean {
  return left.salt.salt1 === found.salt.salt1 && left.salt.salt2 === found.salt.salt2;
}
