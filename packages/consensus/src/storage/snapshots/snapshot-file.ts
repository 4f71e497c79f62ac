/**
 * One snapshot in one file:
 *
 * ```text
 *   header     0  magic: 89 5A 4C 53 4E 41 50 0A ("ZLSNAP" between a byte that is no text and a line feed)
 *              8  CRC-32 of the rest of the header : u32
 *             12  format version : u8 | 0 : u24
 *             16  bytes of the header, H : u32
 *             20  payload bytes of a full block, B : u32
 *             24  name of the log store it is retained for : u32 + text
 *                 description: as the codec writes it; its size and checksum are 0, because they are not known yet
 *   block      0  CRC-32 of the rest of the block, counted on from that of the header : u32
 *              4  payload bytes : u32         B; fewer in the last block
 *              8  where the payload begins in the snapshot : u64
 *             16  payload
 *   ...           one block after the other, from H on
 *   trailer    0  CRC-32 of the rest of the trailer, counted on from that of the header : u32
 *              4  FF FF FF FF : u32           what no block has there
 *              8  bytes of the snapshot : u64
 *             16  CRC-32 of the snapshot : u32
 * ```
 *
 * All integers are little-endian. Blocks have one size, so every offset can be computed. Their checksums are seeded
 * with the header's, so a block from another file counts as corrupt. An unfinished file has no trailer, and may end in a
 * short block that is written again when more bytes come.
 *
 * The first 20 bytes mean this in all versions, for ever, so that a file of another version is recognised as such.
 */
import { ConsensusError, CorruptionError, StorageError } from '../../base/errors.ts';
import type { MakeError } from '../../codec/bytes.ts';
import { ByteReader, ByteWriter, putCounter, putU32 } from '../../codec/bytes.ts';
import { hex } from '../../codec/checksummed-bytes.ts';
import { crcOf } from '../../codec/crc.ts';
import { decodeStoredSnapshot, encodeStoredSnapshot } from '../../codec/store-bytes.ts';
import type { SnapshotMeta } from '../../core/message.ts';
import type { FileSystem, OpenFile } from '../../ports/file-system.ts';
import type { StoredSnapshot } from '../../ports/snapshot-store.ts';

const FILE_FORMAT_VERSION = 1;
export const HEADER_FIXED_BYTES = 24;
/** A membership of thousands of nodes takes less; a longer header is corrupt. */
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
  /** The name of the log store that it belongs to; empty if unknown. */
  readonly owner: string;
  /** Payload bytes of a full block. */
  readonly blockBytes: number;
  /** All of the header as it is in the file. */
  readonly bytes: Uint8Array;
  readonly crc: number;
}

type HeaderContent = Pick<FileHeader, 'meta' | 'codecId' | 'owner' | 'blockBytes'>;

export function encodeHeader({ meta, codecId, owner, blockBytes }: HeaderContent): FileHeader {
  const name = new ByteWriter();
  name.string(owner);
  const description = encodeStoredSnapshot({ meta, codecId, sizeBytes: 0, checksum: 0 });
  const bytes = new Uint8Array(HEADER_FIXED_BYTES + name.length + description.byteLength);
  bytes.set(MAGIC);
  bytes[CHECKED_FROM] = FILE_FORMAT_VERSION;
  putU32(bytes, 16, bytes.byteLength);
  putU32(bytes, 20, blockBytes);
  bytes.set(name.finish(), HEADER_FIXED_BYTES);
  bytes.set(description, bytes.byteLength - description.byteLength);
  const crc = crcOf([bytes.subarray(CHECKED_FROM)]);
  putU32(bytes, CRC_AT, crc);
  return { meta, codecId, owner, blockBytes, bytes, crc };
}

/** How long the header is that starts with these bytes. Not verified: see `decodeHeader`. */
function headerLength(start: Uint8Array, path: string): number {
  const corrupt = corruptionAt(path, 0);
  if (start.byteLength < HEADER_FIXED_BYTES) {
    throw corrupt(`the file ends after ${start.byteLength} bytes`);
  }
  if (Buffer.compare(start.subarray(0, CRC_AT), MAGIC) !== 0) {
    throw corrupt('this is not how a snapshot file starts');
  }
  const length = new ByteReader(start.subarray(16), corrupt).u32();
  if (length < HEADER_FIXED_BYTES || length > HEADER_BYTES_MAX) {
    throw corrupt(`a header of ${length} bytes`);
  }
  return length;
}

/**
 * Checks everything about a header.
 * @throws CorruptionError, or StorageError for a intact one that this release can't read
 */
export function decodeHeader(bytes: Uint8Array, path: string): FileHeader {
  const corrupt = corruptionAt(path, 0);
  if (bytes.byteLength < headerLength(bytes, path)) {
    throw corrupt('the file ends within its header');
  }
  const reader = new ByteReader(bytes.subarray(CRC_AT), corrupt);
  const expectedCrc = reader.u32();
  const crc = crcOf([bytes.subarray(CHECKED_FROM)]);
  if (crc !== expectedCrc) {
    throw corrupt(`the checksum of the header is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  const version = reader.u8();
  if (version !== FILE_FORMAT_VERSION) {
    throw unreadable(path, `it has format version ${version}, this release reads version ${FILE_FORMAT_VERSION}`);
  }
  reader.raw(7);
  const blockBytes = reader.u32();
  if (blockBytes < 1 || blockBytes > BLOCK_BYTES_MAX) {
    throw unreadable(path, `it has blocks of ${blockBytes} bytes`);
  }
  try {
    const owner = reader.string();
    const { meta, codecId } = decodeStoredSnapshot(reader.raw(reader.remaining));
    return { meta, codecId, owner, blockBytes, bytes, crc };
  } catch (error) {
    // The bytes are as they were written: their checksum is right.
    throw unreadable(path, ConsensusError.is(error) ? error.message : String(error), error);
  }
}

/** Where the block begins that holds the payload from `index * B` on. */
export function blockStart({ bytes, blockBytes }: FileHeader, index: number): number {
  return bytes.byteLength + index * (BLOCK_HEADER_BYTES + blockBytes);
}

/** Where the blocks of a snapshot of this size end. */
export function blocksEnd({ bytes, blockBytes }: FileHeader, sizeBytes: number): number {
  return bytes.byteLength + Math.ceil(sizeBytes / blockBytes) * BLOCK_HEADER_BYTES + sizeBytes;
}

/** Fills in the head of the block that is all of `block`; its payload is in its place already. */
export function writeBlockHeader(block: Uint8Array, header: FileHeader, offset: number): void {
  putU32(block, 4, block.byteLength - BLOCK_HEADER_BYTES);
  putCounter(block, 8, offset);
  putU32(block, 0, crcOf([block.subarray(4)], header.crc));
}

/** A view of the payload of the block at the start of `bytes`. */
export function decodeBlock(bytes: Uint8Array, header: FileHeader, offset: number, corrupt: MakeError): Uint8Array {
  const reader = new ByteReader(bytes, corrupt);
  const expectedCrc = reader.u32();
  const length = reader.u32();
  const foundOffset = reader.counter();
  if (length < 1 || length > header.blockBytes) {
    throw corrupt(`a block of ${length} bytes`);
  }
  const payload = reader.raw(length);
  const crc = crcOf([bytes.subarray(4, BLOCK_HEADER_BYTES + length)], header.crc);
  if (crc !== expectedCrc) {
    throw corrupt(`the checksum of the block is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  if (foundOffset !== offset) {
    throw corrupt(`the block is that of offset ${foundOffset}, not ${offset}`);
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
    throw corrupt(`the checksum of the trailer is ${hex(crc)} instead of ${hex(expectedCrc)}`);
  }
  if (reader.u32() !== TRAILER_MARK) {
    throw corrupt('it does not end as a complete snapshot file does');
  }
  const trailer = { sizeBytes: reader.counter(), checksum: reader.u32() };
  reader.end();
  return trailer;
}

/** What is damaged, and where: for people, and for the tools that look at files. */
export function corruptionAt(path: string, offset: number): MakeError {
  return (problem, cause) =>
    new CorruptionError(`snapshot file '${path}' is damaged at byte ${offset}: ${problem}`, cause);
}

export function isCorruption(error: unknown): error is CorruptionError {
  return ConsensusError.is(error) && error.code === 'CORRUPTION';
}

function unreadable(path: string, why: string, cause?: unknown): StorageError {
  return new StorageError(`snapshot file '${path}' can't be read: ${why}; use the release that wrote it`, cause);
}

/** What a complete file says about itself. */
export interface SnapshotFile {
  readonly path: string;
  readonly header: FileHeader;
  readonly snapshot: StoredSnapshot;
}

/** A file with intact blocks up to `sizeBytes` of the snapshot. */
export interface BlockSource {
  readonly path: string;
  readonly file: OpenFile;
  readonly header: FileHeader;
  readonly sizeBytes: number;
}

/**
 * Checks header, trailer and size: all but the blocks.
 * @throws CorruptionError, or StorageError for a file that can't be read
 */
export async function openSnapshotFile(fileSystem: FileSystem, path: string): Promise<SnapshotFile> {
  const file = await fileSystem.openForReading(path);
  try {
    const header = await readHeader(file, path);
    const fileBytes = await file.sizeBytes();
    const at = Math.max(fileBytes - TRAILER_BYTES, header.bytes.byteLength);
    const { sizeBytes, checksum } = decodeTrailer(await file.read(at, TRAILER_BYTES), header, corruptionAt(path, at));
    const end = blocksEnd(header, sizeBytes);
    if (end !== at) {
      throw corruptionAt(path, at)(`the trailer of ${sizeBytes} bytes should be at byte ${end}`);
    }
    const { meta, codecId } = header;
    return { path, header, snapshot: { meta, codecId, sizeBytes, checksum } };
  } finally {
    await file.close();
  }
}

/** @throws CorruptionError, or StorageError when it can't be read */
export async function readHeader(file: OpenFile, path: string): Promise<FileHeader> {
  const length = headerLength(await file.read(0, HEADER_FIXED_BYTES), path);
  return decodeHeader(await file.read(0, length), path);
}

/**
 * The bytes of the snapshot from an offset on, in pieces that belong to the caller.
 * @throws CorruptionError naming the file and the byte where a damaged block begins
 */
export async function* readBlocks(source: BlockSource, fromOffset: number): AsyncGenerator<Uint8Array, void> {
  const { blockBytes } = source.header;
  let index = Math.floor(fromOffset / blockBytes);
  let skip = fromOffset - index * blockBytes;
  for (; index * blockBytes + skip < source.sizeBytes; index += 1) {
    const payload = await readBlock(source, index);
    yield skip === 0 ? payload : payload.subarray(skip);
    skip = 0;
  }
}

/**
 * All bytes of a complete snapshot, with the checksum over them.
 * @throws CorruptionError as `readBlocks`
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
  throw corruptionAt(source.path, end)(`the checksum of all bytes is ${hex(crc)} instead of ${hex(checksum)}`);
}

async function readBlock({ path, file, header, sizeBytes }: BlockSource, index: number): Promise<Uint8Array> {
  const at = blockStart(header, index);
  const offset = index * header.blockBytes;
  const length = Math.min(header.blockBytes, sizeBytes - offset);
  const corrupt = corruptionAt(path, at);
  const payload = decodeBlock(await file.read(at, BLOCK_HEADER_BYTES + length), header, offset, corrupt);
  if (payload.byteLength !== length) {
    throw corrupt(`a block of ${payload.byteLength} instead of ${length} bytes`);
  }
  return payload;
}
