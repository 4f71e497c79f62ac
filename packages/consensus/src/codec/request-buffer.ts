/**
 * A reusable buffer into which a node encodes the requests that it will append or forward together. The requests have
 * the same spacing as in a batch (`batch.ts`), so that one copy moves them all into the batch.
 */

import type { ValueCodec } from '../data/msgpack-codec.ts';
import { REQUEST_RULES } from '../data/value-format.ts';
import { ValueWriter } from '../data/value-writer.ts';
import { REQUEST_PREFIX_BYTES, type RequestRange } from './batch.ts';
import { PLAIN, PLAIN_HEADER_BYTES } from './session-bytes.ts';

/** Beyond this size, a new buffer is started. Requests that were already encoded stay in the old buffer. */
const REUSED_BYTES_MAX: number = 2 * 1024 * 1024;

export class RequestBuffer {
  /**
   * The writer to reuse. It is `null` during `encode`, so that a nested call gets its own writer. Such a call occurs if
   * a getter in the request proposes another request.
   */
  #writer: ValueWriter | null = null;
  #usedBytes = 0;

  /**
   * Encodes a request without a session, and sets `range` to its location, which is valid until `clear`.
   * @throws SerializationError
   */
  encode(codec: ValueCodec, request: unknown, range: RequestRange): void {
    const start = this.#writer === null ? 0 : this.#usedBytes;
    const writer = this.#writer ?? new ValueWriter(REQUEST_RULES);
    this.#writer = null;
    const end = codec.encodeAt(writer, start + PLAIN_HEADER_BYTES, request);
    writer.output[start] = PLAIN;
    range.bytes = writer.output;
    range.start = start;
    range.byteLength = end - start;
    this.#writer = end > REUSED_BYTES_MAX ? null : writer;
    this.#usedBytes = end + REQUEST_PREFIX_BYTES;
  }

  /** Drops the buffer, which a burst may have enlarged. Requests that were already encoded remain valid. */
  release(): void {
    this.#writer = null;
  }

  /** Lets `encode` overwrite all earlier requests. */
  clear(): void {
    this.#usedBytes = 0;
  }
}
