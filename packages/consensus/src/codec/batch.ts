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
import { ByteReader, corruptionErrorIn, type MakeError, putCounter, putU32, u32At } from './bytes.ts';
import { allocatePayload } from './record.ts';

/** Identifies a batch, so that the node that proposed it recognizes it in the log. */
export interface BatchTag {
  readonly nodeId: NodeId;
  /** A random number that differs for each start of the node. `apply` receives it as `nonce`. */
  readonly startId: number;
  /** A number that increases with each batch until the node restarts. */
  readonly sequence: number;
}

/** The tag of a batch whose results no node is waiting for. */
export const NO_TAG: BatchTag = Object.freeze({ nodeId: 0, startId: 0, sequence: 0 });

/** The maximum number of requests in one batch, even if `maxPayloadEntries` is higher. */
export const BATCH_REQUESTS_MAX = 1024;

export const BATCH_HEADER_BYTES = 24;

/** The bytes that precede each request. */
export const REQUEST_PREFIX_BYTES = 4;

const corruption = corruptionErrorIn('batch of requests');

/** The location of one request. An existing object can hold these fields, which avoids allocating a view. */
export interface RequestRange {
  bytes: Uint8Array;
  start: number;
  byteLength: number;
}

/** Copies the requests into a new batch. */
export function encodeBatch(tag: BatchTag, requests: readonly Uint8Array[]): Uint8Array {
  return batchOfRanges(
    tag,
    requests.map((bytes) => ({ bytes, start: 0, byteLength: bytes.byteLength })),
  );
}

/** Like `encodeBatch`. Adjacent requests that already have the batch's layout are copied in one operation. */
export function batchOfRanges(tag: BatchTag, requests: readonly RequestRange[]): Uint8Array {
  let size = BATCH_HEADER_BYTES;
  for (const { byteLength } of requests) {
    size += REQUEST_PREFIX_BYTES + byteLength;
  }
  const batch = allocatePayload(size);
  putCounter(batch, 0, tag.nodeId);
  putCounter(batch, 8, tag.startId);
  putCounter(batch, 16, tag.sequence);
  copyRequests(batch, requests);
  putLengthPrefixes(batch, requests);
  return batch;
}

/** Copies each run of adjacent requests to its place in the batch, together with the bytes between them. */
function copyRequests(batch: Uint8Array, requests: readonly RequestRange[]): void {
  let offset = BATCH_HEADER_BYTES + REQUEST_PREFIX_BYTES;
  let nextIndex = 0;
  let runStart: number | null = null;
  for (const { bytes, start, byteLength } of requests) {
    const end = start + byteLength;
    nextIndex += 1;
    const next = nextIndex < requests.length ? requests[nextIndex] : undefined;
    runStart ??= start;
    const continuesRun = next?.bytes === bytes && next.start === end + REQUEST_PREFIX_BYTES;
    if (!continuesRun) {
      const runBytes = end - runStart;
      const run = runBytes === bytes.length ? bytes : bytes.subarray(runStart, end);
      batch.set(run, offset);
      offset += runBytes + REQUEST_PREFIX_BYTES;
      runStart = null;
    }
  }
}

function putLengthPrefixes(batch: Uint8Array, requests: readonly RequestRange[]): void {
  let offset = BATCH_HEADER_BYTES;
  for (const { byteLength } of requests) {
    putU32(batch, offset, byteLength);
    offset += REQUEST_PREFIX_BYTES + byteLength;
  }
}

/** @throws CorruptionError, or the error from `makeError`, if the header is malformed */
export function tagOf(batch: Uint8Array, makeError: MakeError = corruption): BatchTag {
  const reader = new ByteReader(batch, makeError);
  return { nodeId: reader.counter(), startId: reader.counter(), sequence: reader.counter() };
}

/** Returns the `startId` of the batch's tag, without allocating a reader. */
export function startIdOf(batch: Uint8Array): number {
  return u32At(batch, 8) + u32At(batch, 12) * 2 ** 32;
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
