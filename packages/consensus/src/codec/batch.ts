/**
 * The payload of a `normal` log entry: a batch of requests, as in Kafka's record batch. The core, the log store and the
 * network treat it as opaque bytes. The entry holds the number of requests, and its record holds the checksum.
 *
 * ```text
 *    0  origin node ID : u64
 *    8  origin start ID : u64
 *   16  sequence : u64
 *   24  for each request:  bytes : u32 | request
 * ```
 */

import type { NodeId } from '../core/ids.ts';
import { ByteReader, corruptionErrorIn, type MakeError, putCounter, putU32 } from './bytes.ts';
import { allocatePayload } from './record.ts';

/** Identifies a batch, so that the node that proposed it recognizes it in the log. */
export interface BatchTag {
  readonly nodeId: NodeId;
  /** A random number that differs for each start of the node. */
  readonly startId: number;
  /** Increases with each batch of one start. */
  readonly sequence: number;
}

/** The tag of a batch for whose results no node waits. */
export const NO_TAG: BatchTag = Object.freeze({ nodeId: 0, startId: 0, sequence: 0 });

/** The most requests that a node puts into one batch, whatever `maxPayloadEntries` allows. */
export const BATCH_REQUESTS_MAX = 1024;

export const BATCH_HEADER_BYTES = 24;

/** The bytes that precede each request. */
export const REQUEST_PREFIX_BYTES = 4;

const corruption = corruptionErrorIn('batch of requests');

/** Copies the requests into a new batch. */
export function encodeBatch(tag: BatchTag, requests: readonly Uint8Array[]): Uint8Array {
  let size = BATCH_HEADER_BYTES;
  for (const request of requests) {
    size += REQUEST_PREFIX_BYTES + request.byteLength;
  }
  const batch = allocatePayload(size);
  putCounter(batch, 0, tag.nodeId);
  putCounter(batch, 8, tag.startId);
  putCounter(batch, 16, tag.sequence);
  let offset = BATCH_HEADER_BYTES;
  for (const request of requests) {
    putU32(batch, offset, request.byteLength);
    batch.set(request, offset + REQUEST_PREFIX_BYTES);
    offset += REQUEST_PREFIX_BYTES + request.byteLength;
  }
  return batch;
}

/** @throws CorruptionError, or the error from `makeError`, if the header is malformed */
export function tagOf(batch: Uint8Array, makeError: MakeError = corruption): BatchTag {
  const reader = new ByteReader(batch, makeError);
  return { nodeId: reader.counter(), startId: reader.counter(), sequence: reader.counter() };
}

/**
 * Returns views of the requests of a batch.
 * @throws CorruptionError, or the error from `makeError`, unless the batch consists of exactly `count` requests
 */
export function requestsOf(batch: Uint8Array, count: number, makeError: MakeError = corruption): Uint8Array[] {
  const reader = new ByteReader(batch, makeError);
  reader.raw(BATCH_HEADER_BYTES);
  const requests: Uint8Array[] = [];
  while (requests.length < count) {
    requests.push(reader.raw(reader.u32()));
  }
  reader.end();
  return requests;
}
