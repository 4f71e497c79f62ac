/**
 * Takes frames from a socket, in each turn of the event loop no more than a share of it: a peer that sends without end
 * keeps nobody waiting but itself.
 */
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type Frame, FrameReader } from '../../codec/peer-frame.ts';
import type { Timers } from '../../ports/clock.ts';
import { releaseBuffer } from '../../system/release-buffer.ts';

/** What all streams of a side may take in together in one turn: some 500 small frames, or a few large ones. */
export const TURN_BYTES: number = 4 * 1024 * 1024;

/** What a frame costs besides its bytes, as if it had more of them. */
const FRAME_COST_BYTES = 8 * 1024;

/**
 * A node waits for answers, so that one read brings few of its messages. Those beyond this number are a flood, and cost
 * more: what a turn has taken is alive when garbage is collected, and V8 grows its young generation by what survives.
 */
const FLOOD_MESSAGES = 256;
const FLOOD_COST_BYTES = 16 * FRAME_COST_BYTES;

export interface FrameIntakeOptions {
  readonly maxFrameBytes: number;
  readonly timers: Pick<Timers, 'scheduleImmediate'>;
  /** What may be taken in one turn. */
  readonly shareBytes: () => number;
  /** Whether frames are answered: then none is taken while answers wait for the socket. */
  readonly isAnswering: boolean;
  readonly onFrame: (frame: Frame) => void;
  /** The bytes are damaged, or `onFrame` failed. Nothing more is taken. */
  readonly onError: (error: unknown) => void;
}

export class FrameIntake {
  readonly #socket: Duplex;
  readonly #options: FrameIntakeOptions;
  #reader: FrameReader | null;
  /** What it has taken since it last let others have their turn. */
  #takenBytes = 0;
  #isResting = false;
  /** How many messages it has taken of the last read. */
  #messages = 0;

  constructor(socket: Duplex, options: FrameIntakeOptions) {
    this.#socket = socket;
    this.#options = options;
    // A socket gives each read memory of its own. Another kind of stream may hand on memory that its writer still uses.
    this.#reader = new FrameReader(socket instanceof Socket ? { ...options, onCopied: releaseBuffer } : options);
    socket.on('drain', () => this.#take());
  }

  /** See `FrameReader.keptBytes`. */
  get keptBytes(): number {
    return this.#reader?.bufferedBytes ?? 0;
  }

  /** Is it the peer's turn to read the answers? */
  get isHeldUp(): boolean {
    return this.#options.isAnswering && this.#socket.writableNeedDrain;
  }

  /** What still comes is dropped. */
  close(): void {
    this.#reader = null;
    this.#take();
  }

  /** Takes what the socket has read. The socket is paused until all of it is taken. */
  add(chunk: Uint8Array): void {
    // What is dropped has its share, too.
    this.#count(chunk.byteLength);
    this.#messages = 0;
    this.#reader?.add(chunk);
    this.#take();
  }

  #take(): void {
    try {
      for (let frame = this.#next(); frame !== null; frame = this.#next()) {
        this.#messages += frame.type === 'message' ? 1 : 0;
        this.#count(this.#messages > FLOOD_MESSAGES ? FLOOD_COST_BYTES : FRAME_COST_BYTES);
        this.#options.onFrame(frame);
      }
    } catch (error) {
      this.#options.onError(error);
    }
    if (this.#mustWait) {
      this.#socket.pause();
    } else if (this.#socket.isPaused()) {
      this.#socket.resume();
    }
  }

  #next(): Frame | null {
    return this.#reader === null || this.#mustWait ? null : this.#reader.next();
  }

  get #mustWait(): boolean {
    return this.#isResting || (this.#reader !== null && this.isHeldUp);
  }

  #count(bytes: number): void {
    this.#takenBytes += bytes;
    if (!this.#isResting && this.#takenBytes >= this.#options.shareBytes()) {
      this.#isResting = true;
      this.#options.timers.scheduleImmediate(() => {
        this.#isResting = false;
        this.#takenBytes = 0;
        this.#take();
      });
    }
  }
}
