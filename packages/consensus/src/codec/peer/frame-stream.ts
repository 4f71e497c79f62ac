/** Splits a stream of chunks into frames, each of which begins with its length (u32, little-endian). */
import { ByteReader, type MakeError } from '../bytes.ts';

export const FRAME_LENGTH_BYTES = 4;

export interface FrameRules {
  /** The bytes of a frame that follow its length field but are not included in the length, such as a checksum. */
  readonly uncountedBytes: number;
  readonly lengthMax: number;
  readonly makeError: MakeError;
}

/**
 * Yields the frames without their lengths. A frame may be a view of a chunk, so the chunks must not be modified.
 * @throws the result of `makeError` if a length is too large, or the stream ends within a frame
 */
export async function* splitFrames(
  chunks: AsyncIterable<Uint8Array>,
  { uncountedBytes, lengthMax, makeError }: FrameRules,
): AsyncGenerator<Uint8Array, void> {
  const queue = new ByteQueue();
  let length: number | null = null;
  for await (const chunk of chunks) {
    queue.push(chunk);
    for (;;) {
      const neededBytes: number = length === null ? FRAME_LENGTH_BYTES : length + uncountedBytes;
      if (queue.lengthBytes < neededBytes) {
        break;
      }
      const bytes = queue.take(neededBytes);
      if (length === null) {
        length = new ByteReader(bytes, makeError).u32();
        if (length > lengthMax) {
          throw makeError(`invalid frame length ${length}`);
        }
      } else {
        yield bytes;
        length = null;
      }
    }
  }
  if (length !== null || queue.lengthBytes > 0) {
    throw makeError('it is truncated');
  }
}

/** A FIFO queue of bytes. It keeps the pushed chunks without copying them, so they must not be modified. */
class ByteQueue {
  readonly #chunks: Uint8Array[] = [];
  #lengthBytes = 0;

  get lengthBytes(): number {
    return this.#lengthBytes;
  }

  push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#lengthBytes += chunk.byteLength;
  }

  /**
   * Removes and returns the first `length` bytes, which must be queued. Returns a view if they end before the first
   * chunk does, and otherwise a copy.
   */
  take(length: number): Uint8Array {
    this.#lengthBytes -= length;
    const [first] = this.#chunks;
    if (first !== undefined && first.byteLength > length) {
      this.#chunks[0] = first.subarray(length);
      return first.subarray(0, length);
    }
    const bytes = new Uint8Array(length);
    let filled = 0;
    let used = 0;
    for (const chunk of this.#chunks) {
      const part = chunk.subarray(0, length - filled);
      bytes.set(part, filled);
      filled += part.byteLength;
      if (part.byteLength < chunk.byteLength) {
        this.#chunks[used] = chunk.subarray(part.byteLength);
        break;
      }
      used += 1;
    }
    this.#chunks.splice(0, used);
    return bytes;
  }
}
