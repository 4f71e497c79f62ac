/**
 * The format of a snapshot file, and functions that read and verify it:
 *
 * ```text
 *   header     0  magic: 89 5A 4C 53 4E 41 50 0A ("ZLSNAP" between a non-ASCII byte and a line feed)
 *              8  CRC-32 of the rest of the header : u32
 *             12  format version : u8 | 1 in a backup, otherwise 0 : u8 | 0 : u16
 *             16  header length, H : u32
 *             20  payload length of a full block, B : u32
 *             24  owner (the name of the log store) : u32 + string
 *                 in a backup: the StoreIdentity of its source, which has the cluster's ID and name
 *                 the encoded StoredSnapshot; its size and checksum are 0, because they are not known yet
 *   block      0  CRC-32 of the rest of the block : u32
 *              4  payload length : u32        B, or less in the last block
 *              8  offset of the payload within the snapshot : u64
 *             16  payload
 *   ...           blocks are contiguous, starting at H
 *   trailer    0  CRC-32 of the rest of the trailer : u32
 *              4  FF FF FF FF : u32           not a valid payload length
 *              8  snapshot size : u64
 *             16  CRC-32 of the snapshot : u32
 * ```
 *
 * All integers are little-endian. Blocks have a fixed size, so every offset can be computed. The checksums of blocks
 * and trailer are seeded with the header's checksum, so a block from another file is detected as corrupt. An unfinished
 * file has no trailer, and may end in a short block that is rewritten when more bytes arrive.
 *
 * The first 20 bytes have this layout in every format version, so that a file of another version is recognized.
 */

import { crcOf } from '../../../base/crc.ts';
import { ConsensusError, CorruptionError, StorageError } from '../../../base/errors.ts';
import type { FileSystem, OpenFile } from '../../../base/ports/file-system.ts';
import type { StoreIdentity } from '../../../base/ports/log-store.ts';
import type { StoredSnapshot } from '../../../base/ports/snapshot-store.ts';
import type { MakeError } from '../../../codec/bytes.ts';
import { ByteReader, ByteWriter, putCounter, putU32 } from '../../../codec/bytes.ts';
import { hex } from '../../../codec/checksummed-bytes.ts';
import {
  decodeStoredSnapshot,
  encodeStoredSnapshot,
  readStoreIdentity,
  writeStoreIdentity,
} from '../../../codec/store-bytes.ts';
import type { SnapshotMeta } from '../../../core/message.ts';

const FILE_FORMAT_VERSION = 1;
export const HEADER_FIXED_BYTES = 24;
/**
 * The maximum header length. Even a membership of thousands of nodes needs less, so a larger header length indicates
 * corruption.
 */
const HEADER_BYTES_MAX = 16 * 1024 * 1024;
export const BLOCK_HEADER_BYTES = 16;
export const BLOCK_BYTES_MIN = 512;
export const BLOCK_BYTES_MAX: number = 16 * 1024 * 1024;
export const TRAILER_BYTES = 20;

const MAGIC: Uint8Array = new Uint8Array([0x89, 0x5a, 0x4c, 0x53, 0x4e, 0x41, 0x50, 0x0a]);
const CRC_AT = MAGIC.byteLength;
const CHECKED_FROM = CRC_AT + 4;
const TRAILER_MARK = 0xffff_ffff;

export interface FileHeader {
  readonly meta: SnapshotMeta;
  readonly codecId: string;
  /** The name of the log store that the snapshot belongs to, or an empty string if unknown. */
  readonly owner: string;
  /**
   * The node and the cluster that a backup was taken from. A node's own snapshots omit this field, because the log
   * records the identity.
   */
  readonly source?: StoreIdentity | undefined;
  /** Payload bytes of a full block. */
  readonly blockBytes: number;
  /** The encoded header. */
  readonly bytes: Uint8Array;
  readonly crc: number;
}

type HeaderContent = Pick<FileHeader, 'meta' | 'codecId' | 'owner' | 'source' | 'blockBytes'>;

export function encodeHeader({ meta, codecId, owner, source, blockBytes }: HeaderContent): FileHeader {
  const origin = new ByteWriter();
  origin.string(owner);
  if (source !== undefined) {
    writeStoreIdentity(origin, source);
  }
  const description = encodeStoredSnapshot({ meta, codecId, sizeBytes: 0, checksum: 0 });
  const bytes = new Uint8Array(HEADER_FIXED_BYTES + origin.length + description.byteLength);
  bytes.set(MAGIC);
  bytes[CHECKED_FROM] = FILE_FORMAT_VERSION;
  bytes[CHECKED_FROM + 1] = source === undefined ? 0 : 1;
  putU32(bytes, 16, bytes.byteLength);
  putU32(bytes, 20, blockBytes);
  bytes.set(origin.finish(), HEADER_FIXED_BYTES);
  bytes.set(description, bytes.byteLength - description.byteLength);
  const crc = crcOf([bytes.subarray(CHECKED_FROM)]);
  putU32(bytes, CRC_AT, crc);
  return { meta, codecId, owner, source, blockBytes, bytes, crc };
}

/** Reads the header length from the start of a file. The checksum is verified later, by `decodeHeader`. */
function headerLength(start: Uint8Array, path: string): number {
  const corrupt = corruptionAt(path, 0);
  if (start.byteLength < HEADER_FIXED_BYTES) {
    throw corrupt(`the file ends after ${start.byteLength} bytes`);
  }
  if (Buffer.compare(start.subarray(0, CRC_AT), MAGIC) !== 0) {
    throw corrupt('not a snapshot file (wrong magic number)');
  }
  const length = new ByteReader(start.subarray(16), corrupt).u32();
  if (length < HEADER_FIXED_BYTES || length > HEADER_BYTES_MAX) {
    throw corrupt(`invalid header length ${length}`);
  }
  return length;
}

/**
 * Decodes and verifies a header.
 * @throws CorruptionError, or StorageError if the header is intact but this release does not support its format
 */
function decodeHeader(bytes: Uint8Array, path: string): FileHeader {
  const corrupt = corruptionAt(path, 0);
  if (bytes.byteLength < headerLength(bytes, path)) {
    throw corrupt('the file ends within its header');
  }
  const reader = new ByteReader(bytes.subarray(CRC_AT), corrupt);
  const expectedCrc = reader.u32();
  const crc = crcOf([bytes.subarray(CHECKED_FROM)]);
  if (crc !== expectedCrc) {
    throw corrupt(`header checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  const version = reader.u8();
  if (version !== FILE_FORMAT_VERSION) {
    throw unreadable(path, `it has format version ${version}, this release reads version ${FILE_FORMAT_VERSION}`);
  }
  const isBackup = reader.u8() === 1;
  reader.raw(6);
  const blockBytes = reader.u32();
  if (blockBytes < 1 || blockBytes > BLOCK_BYTES_MAX) {
    throw unreadable(path, `it has blocks of ${blockBytes} bytes`);
  }
  try {
    const owner = reader.string();
    const source = isBackup ? readStoreIdentity(reader) : undefined;
    const { meta, codecId } = decodeStoredSnapshot(reader.raw(reader.remaining));
    return { meta, codecId, owner, source, blockBytes, bytes, crc };
  } catch (error) {
    // The checksum matched, so this is an unsupported format and not corruption.
    throw unreadable(path, ConsensusError.is(error) ? error.message : String(error), error);
  }
}

/** The file offset of the block whose payload starts at snapshot offset `index * B`. */
export function blockStart({ bytes, blockBytes }: FileHeader, index: number): number {
  return bytes.byteLength + index * (BLOCK_HEADER_BYTES + blockBytes);
}

/** The file offset of the trailer for a snapshot of `sizeBytes`. */
export function blocksEnd({ bytes, blockBytes }: FileHeader, sizeBytes: number): number {
  const blockCount = Math.ceil(sizeBytes / blockBytes);
  return bytes.byteLength + blockCount * BLOCK_HEADER_BYTES + sizeBytes;
}

/** Fills in the header of `block`, which must be exactly one block and already contain the payload. */
export function writeBlockHeader(block: Uint8Array, header: FileHeader, offset: number): void {
  putU32(block, 4, block.byteLength - BLOCK_HEADER_BYTES);
  putCounter(block, 8, offset);
  putU32(block, 0, crcOf([block.subarray(4)], header.crc));
}

/** Verifies the block at the start of `bytes`, and returns a view of its payload. */
function decodeBlock(bytes: Uint8Array, header: FileHeader, offset: number, corrupt: MakeError): Uint8Array {
  const reader = new ByteReader(bytes, corrupt);
  const expectedCrc = reader.u32();
  const length = reader.u32();
  const foundOffset = reader.counter();
  if (length < 1 || length > header.blockBytes) {
    throw corrupt(`invalid block length ${length}`);
  }
  const payload = reader.raw(length);
  const crc = crcOf([bytes.subarray(4, BLOCK_HEADER_BYTES + length)], header.crc);
  if (crc !== expectedCrc) {
    throw corrupt(`block checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  if (foundOffset !== offset) {
    throw corrupt(`block has offset ${foundOffset} instead of ${offset}`);
  }
  return payload;
}

interface Trailer {
  readonly sizeBytes: number;
  readonly checksum: number;
}

export function encodeTrailer({ sizeBytes, checksum }: Trailer, header: FileHeader): Uint8Array {
  const writer = new ByteWriter(TRAILER_BYTES);
  writer.u32(0);
  writer.u32(TRAILER_MARK);
  writer.counter(sizeBytes);
  writer.u32(checksum);
  const bytes = writer.finish();
  putU32(bytes, 0, crcOf([bytes.subarray(4)], header.crc));
  return bytes;
}

function decodeTrailer(bytes: Uint8Array, header: FileHeader, corrupt: MakeError): Trailer {
  const reader = new ByteReader(bytes, corrupt);
  const expectedCrc = reader.u32();
  const crc = crcOf([bytes.subarray(4)], header.crc);
  if (crc !== expectedCrc) {
    throw corrupt(`trailer checksum is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  const mark = reader.u32();
  if (mark !== TRAILER_MARK) {
    throw corrupt('the file does not end with a trailer');
  }
  const trailer = { sizeBytes: reader.counter(), checksum: reader.u32() };
  reader.end();
  return trailer;
}

/** Returns a factory for `CorruptionError`s that name a file and an offset. */
function corruptionAt(path: string, offset: number): MakeError {
  return (problem, cause) =>
    new CorruptionError(`snapshot file '${path}' is corrupt at byte ${offset}: ${problem}`, cause);
}

export function isCorruption(error: unknown): error is CorruptionError {
  return ConsensusError.is(error) && error.code === 'CORRUPTION';
}

function unreadable(path: string, why: string, cause?: unknown): StorageError {
  return new StorageError(`snapshot file '${path}' cannot be read: ${why}; use the release that wrote it`, cause);
}

/** The metadata of a complete snapshot file. */
export interface SnapshotFile {
  readonly path: string;
  readonly header: FileHeader;
  readonly snapshot: StoredSnapshot;
}

/** An open file whose blocks hold the first `sizeBytes` of a snapshot. */
export interface BlockSource {
  readonly path: string;
  readonly file: OpenFile;
  readonly header: FileHeader;
  readonly sizeBytes: number;
}

/**
 * Reads and checks the header, the trailer and the file size. The blocks are not read.
 * @throws CorruptionError, or StorageError if the file cannot be read
 */
export async function openSnapshotFile(fileSystem: FileSystem, path: string): Promise<SnapshotFile> {
  const file = await fileSystem.openForReading(path);
  try {
    const header = await readHeader(file, path);
    const fileBytes = await file.sizeBytes();
    const at = Math.max(fileBytes - TRAILER_BYTES, header.bytes.byteLength);
    const corrupt = corruptionAt(path, at);
    const { sizeBytes, checksum } = decodeTrailer(await file.read(at, TRAILER_BYTES), header, corrupt);
    const end = blocksEnd(header, sizeBytes);
    if (end !== at) {
      throw corrupt(`the trailer of ${sizeBytes} bytes should be at byte ${end}`);
    }
    const { meta, codecId } = header;
    return { path, header, snapshot: { meta, codecId, sizeBytes, checksum } };
  } finally {
    await file.close();
  }
}

/** @throws CorruptionError, or StorageError if the file cannot be read */
async function readHeader(file: OpenFile, path: string): Promise<FileHeader> {
  const length = headerLength(await file.read(0, HEADER_FIXED_BYTES), path);
  return decodeHeader(await file.read(0, length), path);
}

/**
 * Yields the payload from an offset on, one verified block at a time. The caller owns the chunks.
 * @throws CorruptionError with the path and the file offset of the corrupt block
 */
export async function* readBlocks(source: BlockSource, fromOffset: number): AsyncGenerator<Uint8Array, void> {
  const { blockBytes } = source.header;
  let index = Math.floor(fromOffset / blockBytes);
  let skip = fromOffset - index * blockBytes;
  while (index * blockBytes + skip < source.sizeBytes) {
    const payload = await readBlock(source, index);
    yield skip === 0 ? payload : payload.subarray(skip);
    skip = 0;
    index += 1;
  }
}

/**
 * Yields the entire payload of a complete snapshot, then verifies the checksum in the trailer.
 * @throws CorruptionError if a block checksum or the snapshot checksum does not match
 */
export async function* readChecked(
  source: BlockSource,
  { checksum }: StoredSnapshot,
): AsyncGenerator<Uint8Array, void> {
  let crc = 0;
  for await (const payload of readBlocks(source, 0)) {
    crc = crcOf([payload], crc);
    yield payload;
  }
  if (crc === checksum) {
    return;
  }
  const end = blocksEnd(source.header, source.sizeBytes);
  const corrupt = corruptionAt(source.path, end);
  throw corrupt(`snapshot checksum is ${hex(crc)} instead of ${hex(checksum)}`);
}

async function readBlock({ path, file, header, sizeBytes }: BlockSource, index: number): Promise<Uint8Array> {
  const at = blockStart(header, index);
  const offset = index * header.blockBytes;
  const length = Math.min(header.blockBytes, sizeBytes - offset);
  const corrupt = corruptionAt(path, at);
  const payload = decodeBlock(await file.read(at, BLOCK_HEADER_BYTES + length), header, offset, corrupt);
  if (payload.byteLength !== length) {
    throw corrupt(`block has ${payload.byteLength} instead of ${length} bytes`);
  }
  return payload;
}
