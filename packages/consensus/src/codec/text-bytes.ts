/** Text out of bytes. Every node does this for every request, and most of the cost lies around it. */
import { Buffer } from 'node:buffer';

/** Up to so many bytes, a call out of JavaScript costs more than reading them. */
const SHORT_BYTES = 16;

/** By their length. */
const CODES = Array.from({ length: SHORT_BYTES + 1 }, (_, length) => Array.from({ length }, () => 0));

type Utf8Slice = (this: Uint8Array, start: number, end: number) => string;

/** What `toString` of a `Buffer` calls. It is not documented, but takes any bytes, without a `Buffer` being made of them. */
const utf8Slice: Utf8Slice = Buffer.prototype.utf8Slice ?? sliceOfView;

/** From `start` to before `end`, which lie within the bytes. What is no UTF-8 becomes U+FFFD. */
export function textIn(bytes: Uint8Array, start: number, end: number): string {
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
