/** The representation of keys, values and key ranges in the tables. */
import type { KeyRange, KeyValue } from './requests.ts';

/** A key as a latin1 string, one character per byte, so that string order equals byte order. */
export type KeyText = string;

/**
 * The metadata fields of a key. "No lease" is the number 0 instead of `0n`, because decoding a bigint takes as long as
 * decoding all other fields together.
 */
type Metadata = readonly [createRevision: number, modRevision: number, version: number, lease: bigint | 0];

/** The value and metadata of a key. */
export type Row = readonly [value: Uint8Array, ...Metadata];

/**
 * The metadata of a key. The key's value is stored in the `Change` at `[modRevision, subRevision]`. The sub-revision is
 * the position of that change within its revision.
 */
export type Head = readonly [subRevision: number, ...Metadata];

/** One write to a key. It is a deletion if `value` is `null`, and a creation if `before` equals `NO_HEAD`. */
export type Change = readonly [key: KeyText, value: Uint8Array | null, lease: bigint | 0, ...before: Head];

export const NO_HEAD: Head = [0, 0, 0, 0, 0];

export function createRevisionOf(head: Head): number {
  return head[1];
}

export function modRevisionOf(head: Head): number {
  return head[2];
}

export function versionOf(head: Head): number {
  return head[3];
}

export function leaseOf(row: Row | Head): bigint {
  return row[4] === 0 ? 0n : row[4];
}

export function headBefore([, , , subRevision, createRevision, modRevision, version, lease]: Change): Head | undefined {
  return version === 0 ? undefined : [subRevision, createRevision, modRevision, version, lease];
}

/** Returns the row that a change made at `revision` produced, or `undefined` for a deletion. */
export function rowAfter([, value, lease, , createRevision, , version]: Change, revision: number): Row | undefined {
  if (value === null) {
    return undefined;
  }
  const isCreation = version === 0;
  return [value, isCreation ? revision : createRevision, revision, version + 1, lease];
}

/** The keys in `[from, to)`. A `to` of `null` means no upper bound. */
export interface Span {
  readonly from: KeyText;
  readonly to: KeyText | null;
}

/** Up to this length, converting a key in JavaScript is faster than creating a `Buffer`. */
const SHORT_KEY_BYTES = 64;

export function keyText(key: Uint8Array): KeyText {
  return key.byteLength <= SHORT_KEY_BYTES
    ? Reflect.apply(String.fromCharCode, null, key)
    : Buffer.from(key).toString('latin1');
}

export function keyBytes(key: KeyText): Uint8Array {
  if (key.length > SHORT_KEY_BYTES) {
    return new Uint8Array(Buffer.from(key, 'latin1'));
  }
  const bytes = new Uint8Array(key.length);
  for (let at = 0; at < key.length; at += 1) {
    bytes[at] = key.charCodeAt(at);
  }
  return bytes;
}

export function spanOf({ key, end }: KeyRange): Span {
  const from = keyText(key);
  if (end === undefined || end.byteLength === 0) {
    return { from, to: nextKey(from) };
  }
  const to = keyText(end);
  return { from, to: to === '\0' ? null : to };
}

/** Returns the smallest key that is greater than `key`. */
export function nextKey(key: KeyText): KeyText {
  return `${key}\0`;
}

export function isSingleKey({ from, to }: Span): boolean {
  return to === nextKey(from);
}

/** True if the span contains exactly the keys that have `from` as a prefix. */
export function isPrefix({ from, to }: Span): boolean {
  const last = from.length - 1;
  const incrementedLastByte = String.fromCharCode(from.charCodeAt(last) + 1);
  return to === from.slice(0, last) + incrementedLastByte;
}

export function isWithin(key: KeyText, { from, to }: Span): boolean {
  return key >= from && (to === null || key < to);
}

/** Returns the spans in the order of their first keys. */
export function sortSpans(spans: readonly Span[]): readonly Span[] {
  return spans.toSorted((left, right) => {
    if (left.from < right.from) {
      return -1;
    }
    return left.from > right.from ? 1 : 0;
  });
}

export function overlaps(left: Span, right: Span): boolean {
  return isWithin(left.from, right) || isWithin(right.from, left);
}

/**
 * Converts a row to a `KeyValue`. The value is copied unless `isCopy` is set, so that a caller cannot modify the state
 * through it.
 */
export function keyValueOf(key: KeyText, row: Row, isCopy = false): KeyValue {
  const [value, createRevision, modRevision, version] = row;
  const lease = leaseOf(row);
  return {
    key: keyBytes(key),
    value: isCopy ? value : new Uint8Array(value),
    createRevision,
    modRevision,
    version,
    lease,
  };
}
