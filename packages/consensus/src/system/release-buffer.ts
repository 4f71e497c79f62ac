/**
 * Left to the garbage collector, bytes count against the old generation however briefly they lived: with a small heap,
 * every 8 MB or so of them set off a full collection.
 */

/** Fewer are not worth the call that frees them. */
const FREED_BYTES_MIN = 8 * 1024;

/** For bytes that nothing refers to any more. Does nothing if they share their memory with others. */
export function releaseBuffer({ buffer, byteLength }: Uint8Array): void {
  if (byteLength >= FREED_BYTES_MIN && byteLength === buffer.byteLength && buffer instanceof ArrayBuffer) {
    buffer.transfer(0);
  }
}
