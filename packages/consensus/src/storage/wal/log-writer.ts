/** Writes everything that is waiting as one batch, while the next writes gather. */

import { u32At } from '../../codec/bytes.ts';
import { encodeEntryChunks, RECORD_HEADER_BYTES } from '../../codec/record.ts';
import type { Entry } from '../../core/entry.ts';
import { compareLogIds, type LogId, type LogIndex } from '../../core/ids.ts';
import type { HighWaterFile, HighWaterMark } from './high-water-mark.ts';
import { batchBytes, encodeChange, storeCrcOf } from './log-format.ts';
import type { LogChange, LogImage } from './log-image.ts';
import type { SegmentWriter } from './segment-writer.ts';

/** Anything beyond this waits for the next batch. */
const BATCH_BYTES = 1024 * 1024;

/** `null` is a barrier: it writes nothing, and resolves after all earlier writes. */
export type LogWrite =
  | LogChange
  | { readonly type: 'append'; readonly entries: readonly Entry[] }
  /** Atomic, even across a crash. */
  | { readonly type: 'atomic'; readonly writes: readonly LogWrite[] }
  | null;

interface QueuedWrite {
  readonly write: LogWrite;
  /** Empty for a barrier. */
  readonly frames: readonly Uint8Array[];
  /** Was handed in after it, and must not reach the disk before it. */
  piggybacked: LogChange | null;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

const EMPTY: Uint8Array = new Uint8Array();

export class LogWriter {
  readonly #image: LogImage;
  readonly #segments: SegmentWriter;
  readonly #highWater: HighWaterFile;
  #queue: QueuedWrite[] = [];
  #inFlight: readonly QueuedWrite[] = [];
  /** Goes with the next batch, whichever that is. */
  #piggybacked: LogChange | null = null;
  /** The number and hard state of the last durable batch, captured together so that they always match. */
  #written: HighWaterMark;
  #isRunning = false;
  #failure: { readonly error: unknown } | null = null;

  /** `image` mirrors the disk, and is updated after each write. */
  constructor(image: LogImage, segments: SegmentWriter, highWater: HighWaterFile) {
    this.#image = image;
    this.#segments = segments;
    this.#highWater = highWater;
    this.#written = { batchNumber: segments.lastBatchNumber, hardState: image.hardState };
  }

  /** Writes take effect, and promises resolve, in the order of the calls. After one failed all later ones do. */
  write(write: LogWrite): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ write, frames: framesOf(write), piggybacked: null, resolve, reject });
      if (!this.#isRunning) {
        this.#isRunning = true;
        // Calls of the same turn share a batch. That turn's messages leave first: peers must write too, and assembling
        // a batch keeps this thread busy.
        void Promise.resolve()
          .then()
          .then(() => this.#run());
      }
    });
  }

  /** Lets a change go with the last write that waits, or else with the next one. A later one takes its position. */
  piggyback(change: LogChange): void {
    const last = this.#queue.at(-1);
    if (last === undefined) {
      this.#piggybacked = change;
    } else {
      last.piggybacked = change;
    }
  }

  get hasPiggybacked(): boolean {
    return this.#piggybacked !== null || this.#queue.some(({ piggybacked }) => piggybacked !== null);
  }

  /** Writes an end mark after all pending writes, which proves that everything before it was complete. */
  async close(): Promise<void> {
    const isMarked = this.#image.isClosed && !this.#isRunning && !this.hasPiggybacked;
    await this.write(isMarked ? null : { type: 'closed' });
    await this.advanceHighWater();
  }

  /** Records the last durable batch in the high-water mark. Appends continue meanwhile. */
  advanceHighWater(): Promise<void> {
    return this.#highWater.advance(this.#written);
  }

  /** Is something under way that changes what an entry before `toIndex` is? */
  isChanging(toIndex: LogIndex): boolean {
    const isBefore = ({ write }: QueuedWrite): boolean => firstChanged(write) < toIndex;
    return this.#inFlight.some(isBefore) || this.#queue.some(isBefore);
  }

  /** Begins a segment with all that is known of the log, and room for `nextBytes` more. */
  async begin(nextBytes = 0): Promise<void> {
    const { identity, bounds } = this.#image;
    const storeCrc = identity === null ? 0 : storeCrcOf(identity);
    await this.#segments.begin(this.#image.summary().map(encodeChange), { storeCrc, nextBytes, upTo: bounds.last });
    this.#recordWritten();
  }

  #recordWritten(): void {
    this.#written = { batchNumber: this.#segments.lastBatchNumber, hardState: this.#image.hardState };
  }

  async #run(): Promise<void> {
    while (this.#queue.length > 0) {
      this.#inFlight = this.#takeBatch();
      try {
        if (this.#failure !== null) {
          throw this.#failure.error;
        }
        await this.#writeBatch(this.#inFlight);
        for (const { resolve } of this.#inFlight) {
          resolve();
        }
      } catch (error) {
        this.#failure ??= { error };
        for (const { reject } of this.#inFlight) {
          reject(error);
        }
      }
      this.#inFlight = [];
    }
    this.#isRunning = false;
  }

  #takeBatch(): readonly QueuedWrite[] {
    let count = 0;
    let bytes = 0;
    for (const { frames } of this.#queue) {
      bytes += bytesOf(frames);
      if (count > 0 && bytes > BATCH_BYTES) {
        break;
      }
      count += 1;
    }
    if (count === this.#queue.length) {
      const all = this.#queue;
      this.#queue = [];
      return all;
    }
    return this.#queue.splice(0, count);
  }

  async #writeBatch(batch: readonly QueuedWrite[]): Promise<void> {
    const piggybacked = batch.findLast((each) => each.piggybacked !== null)?.piggybacked ?? this.#piggybacked;
    const piggybackedFrame = piggybacked === null ? EMPTY : encodeChange(piggybacked);
    this.#piggybacked = null;
    const frames = [piggybackedFrame, ...batch.flatMap((each) => each.frames)].filter(
      ({ byteLength }) => byteLength > 0,
    );
    if (frames.length === 0) {
      return;
    }
    if (!this.#segments.hasSpaceFor(frames)) {
      await this.begin(batchBytes(frames));
    }
    const { hardState, bounds } = this.#image;
    const upTo = batch.reduce((highest, { write }) => highestLogId(highest, write), bounds.last);
    let offset = piggybackedFrame.byteLength + (await this.#segments.write(frames, upTo));
    if (piggybacked !== null) {
      this.#image.apply(piggybacked);
    }
    for (const each of batch) {
      this.#apply(each.write, each.frames, offset);
      offset += bytesOf(each.frames);
    }
    this.#recordWritten();
    if (this.#image.hardState !== hardState) {
      await this.#highWater.save(this.#written);
    }
  }

  #apply(write: LogWrite, frames: readonly Uint8Array[], offset: number): void {
    if (write?.type === 'atomic') {
      let at = 0;
      for (const each of write.writes) {
        const own = framesOf(each);
        this.#apply(each, own, offset + at);
        at += bytesOf(own);
      }
      return;
    }
    if (write?.type !== 'append') {
      if (write !== null) {
        this.#image.apply(write);
      }
      return;
    }
    let count = 0;
    let start = offset;
    for (const frame of frames) {
      for (let at = 0; at < frame.byteLength; at += RECORD_HEADER_BYTES + u32At(frame, at + 8)) {
        // A cast: there is a record for each entry.
        const { logId } = write.entries[count++] as Entry;
        if (!this.#image.tryAdd(logId, this.#segments.number, start + at)) {
          throw new Error(`entry ${logId.index} was written to a log in which it is not the next one`);
        }
      }
      start += frame.byteLength;
    }
  }
}

function bytesOf(frames: readonly Uint8Array[]): number {
  return frames.reduce((sum, { byteLength }) => sum + byteLength, 0);
}

function framesOf(write: LogWrite): readonly Uint8Array[] {
  if (write === null) {
    return [];
  }
  if (write.type === 'atomic') {
    return write.writes.flatMap(framesOf);
  }
  return write.type === 'append' ? encodeEntryChunks(write.entries) : [encodeChange(write)];
}

/** The higher of `before` and the last LogId that the write adds to the log. */
function highestLogId(before: LogId, write: LogWrite): LogId {
  if (write?.type === 'atomic') {
    return write.writes.reduce(highestLogId, before);
  }
  const added = write?.type === 'append' ? write.entries.at(-1)?.logId : write?.type === 'purge' ? write.upTo : null;
  return added && compareLogIds(added, before) > 0 ? added : before;
}

/** The first index that the write changes. */
function firstChanged(write: LogWrite): LogIndex {
  switch (write?.type) {
    case 'append':
      return write.entries[0]?.logId.index ?? Number.POSITIVE_INFINITY;
    case 'truncate':
      return write.fromIndex;
    case 'atomic':
      return Math.min(...write.writes.map(firstChanged));
    default:
      return Number.POSITIVE_INFINITY;
  }
}
