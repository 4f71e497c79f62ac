/**
 * The common header of messages and stored metadata:
 *
 * ```text
 *   CRC-32 of all that follows : u32 | kind : u8 | format version : u8 | content ...
 * ```
 *
 * The checksum detects corruption; the kind and version detect valid bytes of the wrong format. The layout of these six
 * bytes must never change, so that every release can recognize the formats of other releases.
 */

import { CRC_BYTES, crcIn, crcOf } from '../base/crc.ts';
import { ByteReader, ByteWriter, type MakeError, putU32 } from './bytes.ts';
import { rejectNewerFormat } from './format-version.ts';

/** The number and current version of each format. A number is never reused. */
export const CHECKSUMMED_FORMATS = {
  message: { number: 1, version: 1 },
  envelope: { number: 2, version: 1 },
  'local identity': { number: 3, version: 1 },
  'snapshot header': { number: 4, version: 1 },
  'peer request': { number: 5, version: 1 },
  'peer response': { number: 6, version: 1 },
  'stored snapshot': { number: 7, version: 1 },
  'remote failure': { number: 8, version: 1 },
  'applied state': { number: 9, version: 1 },
  introduction: { number: 13, version: 1 },
  'client sessions': { number: 14, version: 1 },
  'state checksum': { number: 15, version: 1 },
  'state verdict': { number: 16, version: 1 },
} as const;

export type ChecksummedKind = keyof typeof CHECKSUMMED_FORMATS;

export const CHECKSUM_HEADER_BYTES = 6;

/** Returns a writer that contains the header. Write the content, then call `finishChecksummed`. */
export function beginChecksummed(kind: ChecksummedKind, capacity = 256): ByteWriter {
  const writer = new ByteWriter(capacity);
  writer.u32(0);
  writer.u8(CHECKSUMMED_FORMATS[kind].number);
  writer.u8(CHECKSUMMED_FORMATS[kind].version);
  return writer;
}

/**
 * Fills in the checksum and returns the bytes. The checksum also covers `tail`, which the caller sends after the
 * returned bytes.
 */
export function finishChecksummed(writer: ByteWriter, tail: readonly Uint8Array[] = []): Uint8Array {
  const head = writer.finish();
  putU32(head, 0, crcOf(tail, crcIn(head, CRC_BYTES, head.length)));
  return head;
}

/** Verifies the header and returns a reader that is positioned at the content. For `counterMax`, see `ByteReader`. */
export function openChecksummed(
  kind: ChecksummedKind,
  bytes: Uint8Array,
  makeError: MakeError,
  counterMax?: number,
): ByteReader {
  const reader = new ByteReader(bytes, makeError, counterMax);
  const expectedCrc = reader.u32();
  const { number, version } = CHECKSUMMED_FORMATS[kind];
  const foundNumber = reader.u8();
  const foundVersion = reader.u8();
  const crc = crcIn(bytes, CRC_BYTES, bytes.length);
  if (crc !== expectedCrc) {
    throw makeError(`checksum mismatch: computed ${hex(crc)}, expected ${hex(expectedCrc)}`);
  }
  if (foundNumber !== number) {
    throw makeError(`wrong kind ${foundNumber}, expected ${number}`);
  }
  // These three kinds are stored on their own. If a newer release wrote one, report that instead of corruption. The
  // other kinds are parts of a message or a snapshot, so a wrong version gets the error from `makeError`.
  if (kind === 'applied state' || kind === 'state checksum' || kind === 'state verdict') {
    rejectNewerFormat(`the ${kind}`, foundVersion, version);
  }
  if (foundVersion !== version) {
    throw makeError(`format version ${foundVersion}, but this release reads only version ${version}`);
  }
  return reader;
}

/** Formats a checksum for error messages. */
export function hex(crc: number): string {
  return `0x${crc.toString(16).padStart(8, '0')}`;
}
