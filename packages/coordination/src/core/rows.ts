/** Keys and values as the tables keep them. */
import type { KeyRange, KeyValue } from './requests.ts';

/** A key with each byte as a character. */
export type KeyText = string;

/** What a key holds. Most have no lease, for which there is a plain 0: a bigint takes as long to read as all others. */
export type Row = readonly [
  value: Uint8Array,
  createRevision: number,
  modRevision: number,
  version: number,
  lease: bigint | 0,
];

export function leaseOf([, , , , lease]: Row): bigint {
  return lease === 0 ? 0n : lease;
}

/** Keys in `[from, to)`; `null` for no end. */
export interface Span {
  readonly from: KeyText;
  readonly to: KeyText | null;
}

/** Of a copy: to ask a small key for its `buffer` would move it out of the heap. */
export function keyText(key: Uint8Array): KeyText {
  return Buffer.from(key).toString('latin1');
}

export function keyBytes(key: KeyText): Uint8Array {
  return new Uint8Array(Buffer.from(key, 'latin1'));
}

export function spanOf({ key, end }: KeyRange): Span {
  const from = keyText(key);
  if (end === undefined || end.byteLength === 0) {
    return { from, to: nextKey(from) };
  }
  const to = keyText(end);
  return { from, to: to === '\0' ? null : to };
}

/** No key lies between the two. */
function nextKey(key: KeyText): KeyText {
  return `${key}\0`;
}

export function isSingleKey({ from, to }: Span): boolean {
  return to === nextKey(from);
}

/** Does it have all keys that begin with its first one? */
export function isPrefix({ from, to }: Span): boolean {
  const last = from.length - 1;
  return to === from.slice(0, last) + String.fromCharCode(from.charCodeAt(last) + 1);
}

export function isWithin(key: KeyText, { from, to }: Span): boolean {
  return key >= from && (to === null || key < to);
}

/** Copies the value: what a caller does to it must not change the state. */
export function keyValueOf(key: KeyText, row: Row): KeyValue {
  const [value, createRevision, modRevision, version] = row;
  const lease = leaseOf(row);
  return { key: keyBytes(key), value: new Uint8Array(value), createRevision, modRevision, version, lease };
}
