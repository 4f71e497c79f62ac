/** The file format: one line for each batch of writes. */
import { crc32 } from 'node:zlib';
import type { LogId, LogIndex } from 'zlayer-consensus';
import type { Entry, HardState, StoreIdentity } from 'zlayer-consensus/ports';

/** One write. Exactly one field is set. */
export interface LogWrite {
  readonly identity?: StoreIdentity;
  readonly hardState?: HardState;
  readonly committed?: LogId;
  readonly append?: readonly Entry[];
  readonly truncateFrom?: LogIndex;
  readonly purgeTo?: LogId;
}

export interface LogLine {
  readonly number: number;
  readonly writes: readonly LogWrite[];
}

/** `checksum of the rest, number, writes as JSON`. A line without writes is the last one of a store that was closed. */
export function encodeLine(number: number, writes: readonly LogWrite[]): string {
  const rest = `${String(number).padStart(12, '0')} ${JSON.stringify(writes, toJson)}`;
  return `${checksumOf(rest)} ${rest}\n`;
}

const CLOSED_BYTES = encodeLine(0, []).length;

/** True if the file ends with the line that `close` writes. Such a file cannot have a torn write. */
export function wasClosed(file: Uint8Array): boolean {
  return decodeLine(file.subarray(-CLOSED_BYTES))?.writes.length === 0;
}

/** Returns `null` if the line is torn or corrupt. */
export function decodeLine(bytes: Uint8Array): LogLine | null {
  const [checksum = '', rest = '', end] = /^(.{8}) (.*)(\n)$/.exec(Buffer.from(bytes).toString())?.slice(1) ?? [];
  if (end === undefined || checksumOf(rest) !== checksum) return null;
  return { number: Number(rest.slice(0, 12)), writes: JSON.parse(rest.slice(13), fromJson) };
}

/** Yields the start and end offset of each line. */
export function* linesOf(file: Uint8Array): Generator<{ readonly start: number; readonly end: number }, void> {
  for (let start = 0; start < file.byteLength;) {
    const newline = file.indexOf(0x0a, start);
    const end = newline === -1 ? file.byteLength : newline + 1;
    yield { start, end };
    start = end;
  }
}

function checksumOf(text: string): string {
  return crc32(text).toString(16).padStart(8, '0');
}

/** Encodes payloads and the `Map` of a membership, which JSON cannot represent. */
function toJson(this: Record<string, unknown>, key: string): unknown {
  // A replacer's second argument is the result of `toJSON`, which a `Buffer` and a membership's `Map` both have.
  const value = this[key];
  if (value instanceof Uint8Array) return { base64: Buffer.from(value).toString('base64') };
  return value instanceof Map ? { pairs: [...value] } : value;
}

function fromJson(_: string, value: { readonly base64?: unknown; readonly pairs?: unknown } | null): unknown {
  if (typeof value?.base64 === 'string') return new Uint8Array(Buffer.from(value.base64, 'base64'));
  return Array.isArray(value?.pairs) ? new Map(value.pairs) : value;
}
