/** Steps over the frames of a log: heads of batches, records of entries, and changes. */
import type { MakeError } from '../../codec/make-error.ts';
import { MAX_RECORD_BYTES, RECORD_HEADER_BYTES } from '../../codec/record.ts';
import { type LogId, logId } from '../../core/ids.ts';
import { BATCH_HEAD_BYTES, BATCH_KIND } from './log-batch.ts';
import { FRAME_HEADER_BYTES } from './log-change.ts';

const TWO_TO_32 = 0x1_0000_0000;
const HIGH_MAX = 0x1f_ffff;

export class FrameCursor {
  /** Where the present frame begins; it ends at `end`. */
  start: number;
  end: number;
  type: 'batch' | 'entry' | 'change' = 'batch';
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #makeError: MakeError;

  /** `offset`: where a frame begins. */
  constructor(bytes: Uint8Array, offset: number, makeError: MakeError) {
    this.start = offset;
    this.end = offset;
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.#makeError = makeError;
  }

  /**
   * Goes to the next frame. `false` when that is not all there: `end - start` says how many bytes it needs at least.
   * @throws from `makeError`, for an invalid frame
   */
  next(): boolean {
    this.start = this.end;
    if (this.start + FRAME_HEADER_BYTES > this.#bytes.byteLength) {
      this.end = this.start + FRAME_HEADER_BYTES;
      return false;
    }
    this.end = this.start + this.#frameBytes();
    return this.end <= this.#bytes.byteLength;
  }

  /** The LogId in an entry's record. */
  logId(): LogId {
    return logId(this.#counter(this.start + 12), this.#counter(this.start + 20));
  }

  #frameBytes(): number {
    const kind = this.#view.getUint8(this.start + 5);
    const contentBytes = this.#view.getUint32(this.start + 8, true);
    if (kind === BATCH_KIND) {
      this.type = 'batch';
      return BATCH_HEAD_BYTES;
    }
    if (kind === 0 || contentBytes > MAX_RECORD_BYTES) {
      throw this.#makeError(`a frame of kind ${kind} with ${contentBytes} bytes`);
    }
    this.type = kind < BATCH_KIND ? 'entry' : 'change';
    return contentBytes + (this.type === 'entry' ? RECORD_HEADER_BYTES : FRAME_HEADER_BYTES);
  }

  #counter(at: number): number {
    const high = this.#view.getUint32(at + 4, true);
    if (high > HIGH_MAX) {
      throw this.#makeError('an integer beyond 2^53 - 1');
    }
    return high * TWO_TO_32 + this.#view.getUint32(at, true);
  }
}
