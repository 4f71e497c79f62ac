/** Decodes text quickly: every node does this for every request, and call overhead dominates. */
import { Buffer } from 'node:buffer';

/** Up to so many bytes, a call out of JavaScript costs more than reading them. */
const SHORT_BYTES = 16;

/** Scratch arrays, indexed by length. */
const CODES = Array.from({ length: SHORT_BYTES + 1 }, (_, length) => Array.from({ length }, () => 0));

type Utf8Slice = (this: Uint8Array, start: number, end: number) => string;

/** The undocumented method behind `Buffer`'s `toString`. It works on any bytes, without making a `Buffer`. */
const utf8Slice: Utf8Slice = Buffer.prototype.utf8Slice ?? sliceOfView;

/** Decodes `[start, end)`, which must be in range. Invalid UTF-8 becomes U+FFFD. */
export function decodeUtf8(bytes: Uint8Array, start: number, end: number): string {
  const codes = end - start <= SHORT_BYTES ? CODES[end - start] : undefined;
  if (codes !== undefined) {
    let bits = 0;
    for (let at = start; at < end; at += 1) {
      const byte = bytes[at] ?? 0;
      codes[at - start] = byte;
      bits |= byte;
    }
    if (bits < 0x80) {
      return String.fromCharCode.apply(null, codes);
    }
  }
  return utf8Slice.call(bytes, start, end);
}

function sliceOfView(this: Uint8Array, start: number, end: number): string {
  return Buffer.from(this.buffer, this.byteOffset + start, end - start).toString();
}
