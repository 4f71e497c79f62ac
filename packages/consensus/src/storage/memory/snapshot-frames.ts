/** Cuts the pieces of a state snapshot into chunks, and finds them again. See `state-format.ts`. */

import { SnapshotError } from '../../base/errors.ts';
import type { Slices } from '../../base/slices.ts';
import { crcOf } from '../../codec/crc.ts';
import { ByteQueue } from './byte-queue.ts';
import { StateReader, type StateReaderOptions } from './state-reader.ts';

/** Chunks are this long, except for the last one. */
const CHUNK_BYTES = 64 * 1024;

/** So many bytes are decoded in one turn of the event loop, or fewer if the application takes its time with them. */
const TURN_BYTES = 64 * 1024;

const LENGTH_BYTES = 4;
const PIECE_BYTES_MAX = 2 ** 32 - 1;

/** Collects pieces in chunks, without regard to where a piece ends. */
export class PieceQueue {
  readonly #bytes = new ByteQueue();
  #crc = 0;

  /** Of all pieces, as if they were one. */
  get crc(): number {
    return this.#crc;
  }

  get hasFullChunk(): boolean {
    return this.#bytes.lengthBytes >= CHUNK_BYTES;
  }

  /** One without bytes ends the snapshot. */
  push(piece: Uint8Array): void {
    if (piece.byteLength > PIECE_BYTES_MAX) {
      throw new RangeError(`a part of the state takes ${piece.byteLength} bytes, more than ${PIECE_BYTES_MAX}`);
    }
    const length = new Uint8Array(LENGTH_BYTES);
    new DataView(length.buffer).setUint32(0, piece.byteLength, true);
    this.#crc = crcOf([piece], this.#crc);
    this.#bytes.push(length);
    this.#bytes.push(piece);
  }

  *takeFullChunks(): Generator<Uint8Array, void> {
    while (this.hasFullChunk) {
      yield this.#bytes.take(CHUNK_BYTES);
    }
  }

  takeRest(): Uint8Array {
    return this.#bytes.take(this.#bytes.lengthBytes);
  }
}

/**
 * The values of a snapshot: the header first. Yields to the event loop in between.
 * @throws SnapshotError when the bytes are damaged, cut short or too many
 */
export async function* decodeSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  slices: Slices,
  options?: StateReaderOptions,
): AsyncGenerator<unknown, void> {
  const pieces = new PieceFinder();
  const reader = new StateReader(options);
  let turnEndBytes = TURN_BYTES;
  for await (const chunk of chunks) {
    pieces.push(chunk);
    for (let piece = pieces.take(); piece !== null; piece = pieces.take()) {
      for (const value of decodePiece(reader, piece)) {
        yield value;
        if (slices.isOver) {
          await slices.turn();
        }
      }
      if (pieces.takenBytes >= turnEndBytes) {
        turnEndBytes = pieces.takenBytes + TURN_BYTES;
        await slices.turn();
      }
    }
  }
  pieces.checkEnded();
  if (reader.hasOpen) {
    throw new SnapshotError('the snapshot is damaged: a container in it has no end');
  }
}

/** What `PieceQueue.crc` was for these bytes. */
export async function crcOfPieces(chunks: AsyncIterable<Uint8Array>): Promise<number> {
  const pieces = new PieceFinder();
  let crc = 0;
  for await (const chunk of chunks) {
    pieces.push(chunk);
    for (let piece = pieces.take(); piece !== null; piece = pieces.take()) {
      crc = crcOf([piece], crc);
    }
  }
  return crc;
}

function* decodePiece(reader: StateReader, piece: Uint8Array): Generator<unknown, void> {
  const values = reader.readPiece(piece);
  for (;;) {
    let next: IteratorResult<unknown, void>;
    try {
      next = values.next();
    } catch (error) {
      throw new SnapshotError('the snapshot is damaged: a part of it can not be decoded', error);
    }
    if (next.done === true) {
      return;
    }
    yield next.value;
  }
}

class PieceFinder {
  readonly #bytes = new ByteQueue();
  /** Of the piece that is being received; `null` between pieces. */
  #pieceBytes: number | null = null;
  #isEnded = false;
  #takenBytes = 0;

  /** Of all pieces that were taken. */
  get takenBytes(): number {
    return this.#takenBytes;
  }

  push(chunk: Uint8Array): void {
    this.#bytes.push(chunk);
  }

  /** `null` when the next piece is not complete, or when there is none. */
  take(): Uint8Array | null {
    if (this.#pieceBytes === null && !this.#isEnded && this.#bytes.lengthBytes >= LENGTH_BYTES) {
      const length = this.#bytes.take(LENGTH_BYTES);
      this.#pieceBytes = new DataView(length.buffer, length.byteOffset).getUint32(0, true);
      this.#isEnded = this.#pieceBytes === 0;
    }
    if (this.#pieceBytes === null || this.#isEnded || this.#bytes.lengthBytes < this.#pieceBytes) {
      return null;
    }
    const piece = this.#bytes.take(this.#pieceBytes);
    this.#takenBytes += this.#pieceBytes;
    this.#pieceBytes = null;
    return piece;
  }

  checkEnded(): void {
    if (!this.#isEnded) {
      throw new SnapshotError('the snapshot is cut short');
    }
    if (this.#bytes.lengthBytes > 0) {
      throw new SnapshotError('the snapshot has bytes after its end');
    }
  }
}
