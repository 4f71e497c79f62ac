/**
 * Reuses the memory of received log entries. V8 counts even short-lived buffers against the old generation, so a
 * follower that left them to the garbage collector would run a full collection for every 8 MB or so of entries.
 *
 * A buffer has one owner, who may return it once. Returning it moves its memory to a new `ArrayBuffer`, which empties
 * all existing views. Code that wrongly kept a view therefore fails, and never sees the data of the next owner.
 */

/** Buffers up to this size are pooled. Their sizes are powers of two. */
const BUFFER_BYTES_MAX: number = 1024 * 1024;

/** The limit on the unused buffers of a thread. Beyond it, a returned buffer is freed. */
const POOL_BYTES_MAX: number = 8 * 1024 * 1024;

/** The unused buffers, by size. */
const unused = new Map<number, ArrayBuffer[]>();
let unusedBytes = 0;

/** Returns uninitialized memory of at least `sizeBytes`. If it is never returned, it is garbage collected. */
export function takeBuffer(sizeBytes: number): ArrayBuffer {
  const roundedBytes = sizeBytes > BUFFER_BYTES_MAX ? sizeBytes : 1 << (32 - Math.clz32(sizeBytes - 1));
  const buffer = unused.get(roundedBytes)?.pop();
  unusedBytes -= buffer?.byteLength ?? 0;
  return buffer ?? Buffer.allocUnsafeSlow(roundedBytes).buffer;
}

/** Ends the use of a buffer from `takeBuffer`. No I/O may be in progress on it. */
export function returnBuffer(buffer: ArrayBuffer): void {
  const { byteLength } = buffer;
  if (byteLength > BUFFER_BYTES_MAX || unusedBytes + byteLength > POOL_BYTES_MAX) {
    buffer.transfer(0);
    return;
  }
  const ofSize = unused.get(byteLength) ?? [];
  unused.set(byteLength, ofSize);
  ofSize.push(buffer.transfer());
  unusedBytes += byteLength;
}
