/**
 * The format of a backup file:
 *
 * ```text
 *   magic      89 5A 4C 42 41 4B 55 0A ("ZLBAKU" between a non-ASCII byte and a line feed)
 *   frame *    length : u32 | checksum, kind, format version | one of the following
 *
 *   header     creation time, source node, hard state, last entry, snapshot metadata, number of entries
 *   entries *  first index : u64 | count : u32 | the records, back to back
 *   chunk *    offset in the snapshot : u64 | snapshot bytes
 *   end        number of entries : u64 | snapshot size : u64 | CRC-32 of the file before this frame : u32
 * ```
 *
 * The frames appear in this order. A file without an `end` frame is incomplete.
 */

import type { MakeError } from '../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from '../codec/checksummed-bytes.ts';
import { MAX_RECORD_BYTES } from '../codec/record.ts';
import {
  readHardState,
  readStoredSnapshot,
  readStoreIdentity,
  writeHardState,
  writeStoredSnapshot,
  writeStoreIdentity,
} from '../codec/store-bytes.ts';
import type { HardState } from '../core/hard-state.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';

export const BACKUP_MAGIC: Uint8Array = new Uint8Array([0x89, 0x5a, 0x4c, 0x42, 0x41, 0x4b, 0x55, 0x0a]);

/** The maximum size of a frame: the largest record, plus the frame's own fields. */
export const FRAME_BYTES_MAX: number = MAX_RECORD_BYTES + 1024;

/** The description of a backup, stored at the start of the file. */
export interface BackupHeader {
  /** The creation time, in milliseconds since 1970. */
  readonly createdMs: number;
  /** The node that was backed up. */
  readonly source: StoreIdentity;
  readonly hardState: HardState;
  /** The last entry in the backup. It is committed. */
  readonly lastLogId: LogId;
  /** `null` if the backup contains the complete log instead. */
  readonly snapshot: StoredSnapshot | null;
  /** The number of log indexes after the snapshot. */
  readonly entryCount: number;
}

export interface BackupEnd {
  readonly entryCount: number;
  readonly snapshotBytes: number;
  readonly checksum: number;
}

export type BackupFrame =
  | { readonly type: 'header'; readonly header: BackupHeader }
  | { readonly type: 'entries'; readonly firstIndex: LogIndex; readonly count: number; readonly bytes: Uint8Array }
  | { readonly type: 'chunk'; readonly offset: number; readonly bytes: Uint8Array }
  | { readonly type: 'end'; readonly end: BackupEnd };

const FRAME_TYPES: ReadonlyMap<number, BackupFrame['type']> = new Map([
  [20, 'header'],
  [21, 'entries'],
  [22, 'chunk'],
  [23, 'end'],
]);

/** Returns the frame as several buffers, so that large payloads are not copied. */
export function encodeFrame(frame: BackupFrame): readonly Uint8Array[] {
  switch (frame.type) {
    case 'header':
      return [encodeHeader(frame.header)];
    case 'entries': {
      const writer = beginChecksummed('backup entries');
      writer.counter(frame.firstIndex);
      writer.u32(frame.count);
      return [finishChecksummed(writer, [frame.bytes]), frame.bytes];
    }
    case 'chunk': {
      const writer = beginChecksummed('backup piece');
      writer.counter(frame.offset);
      return [finishChecksummed(writer, [frame.bytes]), frame.bytes];
    }
    case 'end': {
      const writer = beginChecksummed('backup end');
      writer.counter(frame.end.entryCount);
      writer.counter(frame.end.snapshotBytes);
      writer.u32(frame.end.checksum);
      return [finishChecksummed(writer)];
    }
  }
}

/**
 * Byte arrays in the result are views of `bytes`. Throws the result of `makeError` if the frame is incomplete or
 * corrupt.
 */
export function decodeFrame(bytes: Uint8Array, makeError: MakeError): BackupFrame {
  // The kind follows the 4-byte checksum.
  const type = FRAME_TYPES.get(bytes[4] ?? 0);
  switch (type) {
    case 'header':
      return { type, header: decodeHeader(bytes, makeError) };
    case 'entries': {
      const reader = openChecksummed('backup entries', bytes, makeError);
      const [firstIndex, count] = [reader.counter(), reader.u32()];
      return { type, firstIndex, count, bytes: reader.raw(reader.remaining) };
    }
    case 'chunk': {
      const reader = openChecksummed('backup piece', bytes, makeError);
      return { type, offset: reader.counter(), bytes: reader.raw(reader.remaining) };
    }
    case 'end': {
      const reader = openChecksummed('backup end', bytes, makeError);
      const end = { entryCount: reader.counter(), snapshotBytes: reader.counter(), checksum: reader.u32() };
      reader.end();
      return { type, end };
    }
    case undefined:
      throw makeError(`unknown frame kind ${bytes[4]}`);
  }
}

function encodeHeader({ createdMs, source, hardState, lastLogId, snapshot, entryCount }: BackupHeader): Uint8Array {
  const writer = beginChecksummed('backup header');
  writer.counter(createdMs);
  writeStoreIdentity(writer, source);
  writeHardState(writer, hardState);
  writer.logId(lastLogId);
  writer.optional(snapshot, (stored) => writeStoredSnapshot(writer, stored));
  writer.counter(entryCount);
  return finishChecksummed(writer);
}

function decodeHeader(bytes: Uint8Array, makeError: MakeError): BackupHeader {
  const reader = openChecksummed('backup header', bytes, makeError);
  const header: BackupHeader = {
    createdMs: reader.counter(),
    source: readStoreIdentity(reader),
    hardState: readHardState(reader),
    lastLogId: reader.logId(),
    snapshot: reader.optional(() => readStoredSnapshot(reader)),
    entryCount: reader.counter(),
  };
  reader.end();
  return header;
}
