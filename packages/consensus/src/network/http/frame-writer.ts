/**
 * Writes frames to a socket in two lanes. Small frames go out at once; large ones wait while the socket is full:
 *
 * ```text
 *   small  heartbeat, vote, answer ... ───────────────┐
 *   large  append, append, chunk ... ──(has room?)────┴──> socket
 * ```
 *
 * So a heartbeat never waits behind more than one large frame. All frames of one turn leave in one write.
 */
import type { Duplex } from 'node:stream';
import { encodeFrame, frameBytes, type OutgoingFrame } from '../../codec/peer-frame.ts';
import type { Message } from '../../core/message.ts';

export type Lane = 'small' | 'large';

export function laneOf(message: Message): Lane {
  return message.type === 'append-request' && message.entries.length > 0 ? 'large' : 'small';
}

interface WaitingFrame {
  readonly chunks: readonly Uint8Array[];
  readonly bytes: number;
  readonly onWritten: (() => void) | null;
}

/** Up to this size the frames of a turn are copied together: that costs less than a write of several pieces. */
const JOINED_BYTES_MAX = 16 * 1024;

/** Only small frames may use this room, so that a queue full of appends drops no heartbeat. */
const SMALL_RESERVE_BYTES = 1024 * 1024;

const RESOLVED = Promise.resolve();

export class FrameWriter {
  readonly #socket: Duplex;
  readonly #maxQueueBytes: number;
  #small: Uint8Array[] = [];
  #large: WaitingFrame[] = [];
  #queuedBytes = 0;
  #isScheduled = false;
  #isClosed = false;

  constructor(socket: Duplex, options: { readonly maxQueueBytes: number }) {
    this.#socket = socket;
    this.#maxQueueBytes = options.maxQueueBytes;
    socket.on('drain', this.flush);
  }

  /** Bytes that wait here and in the socket. */
  get waitingBytes(): number {
    return this.#queuedBytes + this.#socket.writableLength;
  }

  /**
   * Queues a frame; `false` when there is no room for it. One frame fits always.
   * `onWritten` is called when the frame goes to the socket: from then on it may reach the peer.
   */
  write(lane: Lane, frame: OutgoingFrame, onWritten: (() => void) | null = null): boolean {
    const bytes = frameBytes(frame.body);
    const limit = lane === 'small' ? this.#maxQueueBytes + SMALL_RESERVE_BYTES : this.#maxQueueBytes;
    const { waitingBytes } = this;
    if (this.#isClosed || (waitingBytes > 0 && waitingBytes + bytes > limit)) {
      return false;
    }
    const chunks = encodeFrame(frame);
    this.#queuedBytes += bytes;
    if (lane === 'small') {
      this.#small.push(...chunks);
      onWritten?.();
    } else {
      this.#large.push({ chunks, bytes, onWritten });
    }
    if (!this.#isScheduled) {
      this.#isScheduled = true;
      // This is cheaper than `queueMicrotask`, which makes a resource for async hooks.
      void RESOLVED.then(this.flush);
    }
    return true;
  }

  /** Nothing is written any more. */
  close(): void {
    this.#isClosed = true;
    this.#small = [];
    this.#large = [];
    this.#queuedBytes = 0;
  }

  /** Hands to the socket now what would go at the end of this turn. */
  readonly flush = (): void => {
    const socket = this.#socket;
    this.#isScheduled = false;
    if (this.#isClosed || socket.destroyed || socket.writableEnded) {
      return;
    }
    do {
      this.#writeNext();
    } while (this.#large.length > 0 && socket.writable && !socket.writableNeedDrain);
  };

  /** Small frames are written to a full socket too, but they keep it full for the large ones. */
  #writeNext(): void {
    const socket = this.#socket;
    const chunks = this.#small;
    this.#small = [];
    let bytes = chunks.reduce((sum, chunk) => sum + chunk.byteLength, 0);
    while (this.#large.length > 0 && !socket.writableNeedDrain && bytes < socket.writableHighWaterMark) {
      // A cast: there is one.
      const frame = this.#large.shift() as WaitingFrame;
      bytes += frame.bytes;
      frame.onWritten?.();
      chunks.push(...frame.chunks);
    }
    this.#queuedBytes -= bytes;
    if (bytes > JOINED_BYTES_MAX) {
      socket.cork();
      for (const chunk of chunks) {
        socket.write(chunk);
      }
      socket.uncork();
    } else if (bytes > 0) {
      socket.write(chunks.length === 1 ? chunks[0] : Buffer.concat(chunks, bytes));
    }
  }
}
