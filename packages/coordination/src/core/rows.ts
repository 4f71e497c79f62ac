/** Keys and values as the tables keep them. */
import type { KeyRange, KeyValue } from './requests.ts';

/** A key with each byte as a character. */
export type KeyText = string;

/** Most keys have no lease, for which there is a plain 0: a bigint takes as long to read as all other fields. */
type Facts = readonly [createRevision: number, modRevision: number, version: number, lease: bigint | 0];

/** What a key holds. */
export type Row = readonly [value: Uint8Array, ...Facts];

/** The same without the value, which lies with the change that is at this place within `modRevision`. */
export type Head = readonly [place: number, ...Facts];

/** What a revision did to a key: it deleted it if `value` is `null`, and created it if the head before is `NO_HEAD`. */
export type Change = readonly [key: KeyText, value: Uint8Array | null, lease: bigint | 0, ...before: Head];

export const NO_HEAD: Head = [0, 0, 0, 0, 0];

export function leaseOf(row: Row | Head): bigint {
  return row[4] === 0 ? 0n : row[4];
}

export function headBefore([, , , place, createRevision, modRevision, version, lease]: Change): Head | undefined {
  return version === 0 ? undefined : [place, createRevision, modRevision, version, lease];
}

/** `revision`: that of the change. */
export function rowAfter([, value, lease, , createRevision, , version]: Change, revision: number): Row | undefined {
  return value === null ? undefined : [value, version === 0 ? revision : createRevision, revision, version + 1, lease];
}

/** Keys in `[from, to)`; `null` for no end. */
export interface Span {
  readonly from: KeyText;
  readonly to: KeyText | null;
}

/** Up to this length it is faster to pass bytes as arguments than to make a `Buffer` of them. */
const SHORT_KEY_BYTES = 64;

export function keyText(key: Uint8Array): KeyText {
  return key.byteLength <= SHORT_KEY_BYTES
    ? Reflect.apply(String.fromCharCode, null, key)
    : Buffer.from(key).toString('latin1');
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
