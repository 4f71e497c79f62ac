/**
 * The frames of a log that are not entries. Each begins like an entry's record, so that readers can skip it:
 *
 * ```text
 *    0  CRC-32 of all that follows : u32
 *    4  format version : u8 | kind : u8 | 0 : u16
 *    8  bytes of the content : u32
 *   12  content
 * ```
 */
import { ByteReader } from '../../codec/byte-reader.ts';
import { ByteWriter, putU32 } from '../../codec/byte-writer.ts';
import { crcOf } from '../../codec/crc.ts';
import type { MakeError } from '../../codec/make-error.ts';
import { readHardState, readStoreIdentity, writeHardState, writeStoreIdentity } from '../../codec/store-bytes.ts';
import type { HardState } from '../../core/hard-state.ts';
import type { LogId, LogIndex } from '../../core/ids.ts';
import type { StoreIdentity } from '../../ports/log-store.ts';
import { type LogOutline, readOutline, writeOutline } from './log-bounds.ts';
import { type Place, readPlaces, writePlaces } from './log-positions.ts';

/** Any change to a log other than an append. */
export type LogChange =
  | { readonly type: 'identity'; readonly identity: StoreIdentity }
  | { readonly type: 'hard-state'; readonly hardState: HardState }
  | { readonly type: 'committed'; readonly committed: LogId }
  /** All up to and including this one is gone. */
  | { readonly type: 'purge'; readonly upTo: LogId }
  /** This one and all after it are gone. */
  | { readonly type: 'truncate'; readonly fromIndex: LogIndex }
  /** At the beginning of a segment: which entries there are before it, and where. */
  | { readonly type: 'contents'; readonly outline: LogOutline; readonly places: readonly Place[] }
  /** The store was closed: all before it is whole. */
  | { readonly type: 'closed' };

/** A number is never reused, and none is that of a kind of entry. */
const KIND_NUMBERS: Readonly<Record<LogChange['type'], number>> = {
  identity: 17,
  'hard-state': 18,
  committed: 19,
  purge: 20,
  truncate: 21,
  contents: 22,
  closed: 23,
};

/** Version of all frames of a segment but the records of entries, which have one of their own. */
export const FRAME_VERSION = 1;
export const FRAME_HEADER_BYTES = 12;
const CRC_BYTES = 4;

export function encodeChange(change: LogChange): Uint8Array {
  const writer = new ByteWriter(64);
  writer.u32(0);
  writer.u8(FRAME_VERSION);
  writer.u8(KIND_NUMBERS[change.type]);
  writer.u16(0);
  writer.u32(0);
  writeContent(writer, change);
  const bytes = writer.finish();
  putU32(bytes, 8, bytes.byteLength - FRAME_HEADER_BYTES);
  putU32(bytes, 0, crcOf([bytes.subarray(CRC_BYTES)]));
  return bytes;
}

/** `frame` is one whole frame, whose batch has been checked. */
export function decodeChange(frame: Uint8Array, makeError: MakeError): LogChange {
  const reader = new ByteReader(frame, makeError);
  reader.u32();
  const [version, kind] = [reader.u8(), reader.u8()];
  if (version !== FRAME_VERSION) {
    throw makeError(`format version ${version}, but this release reads only version ${FRAME_VERSION}`);
  }
  const [reserved, contentBytes] = [reader.u16(), reader.u32()];
  if (reserved !== 0 || contentBytes !== frame.byteLength - FRAME_HEADER_BYTES) {
    throw makeError(`a frame of ${frame.byteLength} bytes with ${contentBytes} of content`);
  }
  const change = readContent(kind, reader);
  reader.end();
  return change;
}

function writeContent(writer: ByteWriter, change: LogChange): void {
  switch (change.type) {
    case 'identity':
      writeStoreIdentity(writer, change.identity);
      return;
    case 'hard-state':
      writeHardState(writer, change.hardState);
      return;
    case 'committed':
      writer.logId(change.committed);
      return;
    case 'purge':
      writer.logId(change.upTo);
      return;
    case 'truncate':
      writer.counter(change.fromIndex);
      return;
    case 'contents':
      writeOutline(writer, change.outline);
      writePlaces(writer, change.places);
      return;
    case 'closed':
      return;
  }
}

function readContent(kind: number, reader: ByteReader): LogChange {
  switch (kind) {
    case KIND_NUMBERS.identity:
      return { type: 'identity', identity: readStoreIdentity(reader) };
    case KIND_NUMBERS['hard-state']:
      return { type: 'hard-state', hardState: readHardState(reader) };
    case KIND_NUMBERS.committed:
      return { type: 'committed', committed: reader.logId() };
    case KIND_NUMBERS.purge:
      return { type: 'purge', upTo: reader.logId() };
    case KIND_NUMBERS.truncate:
      return { type: 'truncate', fromIndex: reader.counter() };
    case KIND_NUMBERS.contents:
      return { type: 'contents', outline: readOutline(reader), places: readPlaces(reader) };
    case KIND_NUMBERS.closed:
      return { type: 'closed' };
    default:
      throw reader.problem(`a frame of kind ${kind}`);
  }
}
