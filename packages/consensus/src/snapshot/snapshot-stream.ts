/**
 * Brings a snapshot to a receiver, piece by piece. The receiver says where to go on, so that nothing is sent twice:
 *
 * ```text
 *   nothing yet        ->  <- arrived: 0, or where an earlier stream broke    or settled: not wanted
 *   piece, piece, ...  ->  <- arrived: so far
 *   nothing more       ->  <- arrived: all of it, ask again                   or settled: installed
 * ```
 */

import { SnapshotError } from '../base/errors.ts';
import type { SnapshotHeader } from '../ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../rpc/methods.ts';

export interface SnapshotStreamOptions {
  readonly header: SnapshotHeader;
  /** The bytes of the snapshot from an offset on. */
  readonly chunks: (fromOffset: number) => AsyncIterable<Uint8Array>;
  /** The largest piece that the receiver takes, as far as that is known by now. */
  readonly maxPieceBytes: () => number;
  readonly send: (piece: SnapshotChunk) => Promise<SnapshotResponse>;
}

/** So many pieces may be unanswered: enough for a peer far away, little enough for its memory. */
export const PIECES_UNDER_WAY = 4;

const NOTHING = new Uint8Array(0);

/** Resolves with the receiver's answer to the whole. */
export async function streamSnapshot(options: SnapshotStreamOptions): Promise<SnapshotSettled['message']> {
  const { header, send } = options;
  let answer = await send({ header, offsetBytes: 0, bytes: NOTHING });
  while (answer.type === 'snapshot-arrived') {
    const { offsetBytes } = answer;
    const isWhole = offsetBytes === header.snapshot.sizeBytes;
    answer = isWhole ? await send({ header, offsetBytes, bytes: NOTHING }) : await sendFrom(options, offsetBytes);
  }
  return answer.message;
}

type SnapshotSettled = Extract<SnapshotResponse, { type: 'snapshot-settled' }>;

interface Sent {
  readonly endOffset: number;
  readonly answer: Promise<SnapshotResponse>;
}

/** Resolves with the answer to the last piece, or to the first one that did not arrive in its place. */
async function sendFrom(options: SnapshotStreamOptions, fromOffset: number): Promise<SnapshotResponse> {
  const { header, chunks, maxPieceBytes, send } = options;
  const underWay: Sent[] = [];
  let offsetBytes = fromOffset;
  for await (const bytes of inPieces(chunks(fromOffset), maxPieceBytes())) {
    const answer = send({ header, offsetBytes, bytes });
    // Those who wait for it hear of a failure; after the first one nobody does.
    answer.catch(() => undefined);
    offsetBytes += bytes.byteLength;
    underWay.push({ answer, endOffset: offsetBytes });
    const oldest = underWay.length < PIECES_UNDER_WAY ? undefined : underWay.shift();
    if (oldest !== undefined && !hasArrived(await oldest.answer, oldest)) {
      return await oldest.answer;
    }
  }
  const last = underWay.at(-1);
  if (last === undefined || offsetBytes !== header.snapshot.sizeBytes) {
    throw new SnapshotError(`snapshot ${header.offer.meta.id} ends after ${offsetBytes} bytes`);
  }
  return await last.answer;
}

function hasArrived(answer: SnapshotResponse, { endOffset }: Sent): boolean {
  return answer.type === 'snapshot-arrived' && answer.offsetBytes >= endOffset;
}

/** Pieces of this size, whatever the chunks are: an answer for each small one would take longer than the bytes. */
async function* inPieces(chunks: AsyncIterable<Uint8Array>, maxBytes: number): AsyncGenerator<Uint8Array, void, void> {
  let parts: Uint8Array[] = [];
  let bytes = 0;
  try {
    for await (const chunk of chunks) {
      for (let offset = 0; offset < chunk.byteLength; ) {
        const part = chunk.subarray(offset, offset + maxBytes - bytes);
        parts.push(part);
        offset += part.byteLength;
        bytes += part.byteLength;
        if (bytes < maxBytes) {
          continue;
        }
        yield parts.length === 1 ? part : Buffer.concat(parts, bytes);
        parts = [];
        bytes = 0;
      }
    }
  } catch (error) {
    // What came before a failure is sent, too: the next attempt goes on behind it.
    if (bytes > 0) {
      yield Buffer.concat(parts, bytes);
    }
    throw error;
  }
  if (bytes > 0) {
    yield Buffer.concat(parts, bytes);
  }
}
