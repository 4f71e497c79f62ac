/**
 * The sender's side of a resumable snapshot transfer. The receiver responds to each chunk with `snapshot-arrived` and
 * the number of bytes that it has, or with the final result, `snapshot-settled`. The sender uses an empty chunk to
 * query the receiver's state, so that an interrupted transfer continues where it stopped:
 *
 * ```text
 *   sender               receiver
 *   empty chunk      ->  arrived: 0, or the offset of an earlier attempt    or settled: declined
 *   chunk, chunk ... ->  arrived: the bytes received so far
 *   empty chunk      ->  arrived: all bytes, still installing               or settled: installed
 * ```
 */

import { SnapshotError } from '../../base/errors.ts';
import type { SnapshotHeader } from '../../base/ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../codec/rpc/methods.ts';

export interface SnapshotStreamOptions {
  readonly header: SnapshotHeader;
  /** Reads the snapshot from the given offset. */
  readonly chunks: (fromOffset: number) => AsyncIterable<Uint8Array>;
  readonly maxChunkBytes: number;
  readonly send: (chunk: SnapshotChunk) => Promise<SnapshotResponse>;
}

/** The send window. It covers the latency to a distant peer while using little of that peer's memory. */
export const CHUNKS_IN_FLIGHT_MAX = 4;

const EMPTY = new Uint8Array(0);

/** Resolves with the receiver's final response. */
export async function streamSnapshot(options: SnapshotStreamOptions): Promise<SnapshotSettled['message']> {
  const { header, send } = options;
  let response = await send({ header, offsetBytes: 0, bytes: EMPTY });
  while (response.type === 'snapshot-arrived') {
    const { offsetBytes } = response;
    const isComplete = offsetBytes === header.snapshot.sizeBytes;
    response = isComplete ? await send({ header, offsetBytes, bytes: EMPTY }) : await sendFrom(options, offsetBytes);
  }
  return response.message;
}

type SnapshotSettled = Extract<SnapshotResponse, { type: 'snapshot-settled' }>;

interface SentChunk {
  readonly endOffset: number;
  readonly response: Promise<SnapshotResponse>;
}

/**
 * Sends the snapshot from `fromOffset` to its end, and returns the last chunk's response. That response counts all
 * bytes that the receiver has, so earlier ones that are still in flight need no check. Whenever the send window is
 * full, the oldest response is awaited. If it does not acknowledge its chunk, it is returned for the caller to act on.
 */
async function sendFrom(options: SnapshotStreamOptions, fromOffset: number): Promise<SnapshotResponse> {
  const { header, chunks, maxChunkBytes, send } = options;
  const inFlight: SentChunk[] = [];
  let offsetBytes = fromOffset;
  for await (const bytes of rechunk(chunks(fromOffset), maxChunkBytes)) {
    const response = send({ header, offsetBytes, bytes });
    // Some responses are never awaited. Their failures must not become unhandled rejections.
    response.catch(() => undefined);
    offsetBytes += bytes.byteLength;
    inFlight.push({ response, endOffset: offsetBytes });
    if (inFlight.length < CHUNKS_IN_FLIGHT_MAX) {
      continue;
    }
    const oldest = inFlight.shift();
    if (oldest === undefined) {
      continue;
    }
    const oldestResponse = await oldest.response;
    if (!isAcknowledged(oldestResponse, oldest)) {
      return await oldest.response;
    }
  }
  const last = inFlight.at(-1);
  if (last === undefined || offsetBytes !== header.snapshot.sizeBytes) {
    throw new SnapshotError(
      `snapshot ${header.offer.meta.id} ends after ${offsetBytes} of ${header.snapshot.sizeBytes} bytes`,
    );
  }
  return await last.response;
}

function isAcknowledged(response: SnapshotResponse, { endOffset }: SentChunk): boolean {
  return response.type === 'snapshot-arrived' && response.offsetBytes >= endOffset;
}

/**
 * Regroups the bytes into chunks of `maxBytes`; only the last one may be smaller. The store's chunks may be small, and
 * a round trip for each would dominate the transfer time.
 */
export async function* rechunk(
  chunks: AsyncIterable<Uint8Array>,
  maxBytes: number,
): AsyncGenerator<Uint8Array, void, void> {
  let parts: Uint8Array[] = [];
  let bufferedBytes = 0;
  try {
    for await (const chunk of chunks) {
      let offset = 0;
      while (offset < chunk.byteLength) {
        const freeBytes = maxBytes - bufferedBytes;
        const part = chunk.subarray(offset, offset + freeBytes);
        parts.push(part);
        offset += part.byteLength;
        bufferedBytes += part.byteLength;
        if (bufferedBytes < maxBytes) {
          continue;
        }
        yield parts.length === 1 ? part : Buffer.concat(parts, bufferedBytes);
        parts = [];
        bufferedBytes = 0;
      }
    }
  } catch (error) {
    // Send the bytes that were read before the failure, so that the next attempt resumes after them.
    if (bufferedBytes > 0) {
      yield Buffer.concat(parts, bufferedBytes);
    }
    throw error;
  }
  if (bufferedBytes > 0) {
    yield Buffer.concat(parts, bufferedBytes);
  }
}
