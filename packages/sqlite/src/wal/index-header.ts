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
import { addWords, NO_CHECKSUM, type WalChecksum, type WalSalt } from './wal-format.ts';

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
  return isSameCommit && left.pageCount === found.pageCount && (isSameLog(left, found) || found.frameCount === 0);
}

/** Whether the frames of one are also frames of the other. */
export function isSameLog(left: WalEnd, found: WalEnd): boolean {
  return left.salt.salt1 === found.salt.salt1 && left.salt.salt2 === found.salt.salt2;
}
