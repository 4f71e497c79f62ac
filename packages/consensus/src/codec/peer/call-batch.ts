/**
 * The bodies of the frames that carry several remote calls, or their responses. The frame's checksum and version cover
 * them.
 *
 * ```text
 *   request-batch    count : u8 | { id : u32 | method : optional string | timeoutMs : f64 | body : bytes } ...
 *   response-batch   count : u8 | { id : u32 | body : bytes } ...
 * ```
 *
 * A request omits its method if the previous request has the same method.
 */

import type { PeerRequest } from '../../base/ports/network.ts';
import { ByteReader, ByteWriter, protocolErrorIn } from '../bytes.ts';

/** The most requests or responses in one frame. It bounds the work that a receiver does without yielding. */
export const BATCH_CALLS_MAX = 64;

export interface BatchedRequest {
  readonly id: number;
  /** The request. Urgent requests are never batched. */
  readonly request: PeerRequest;
}

/** A successful response. A failure has its own frame. */
export interface BatchedResponse {
  readonly id: number;
  readonly body: Uint8Array;
}

/** An estimate of the bytes that an item needs besides its body. */
const ITEM_HEADER_BYTES = 40;

const invalidBatch = protocolErrorIn('batch of calls');

export function encodeRequestBatch(items: readonly BatchedRequest[]): Uint8Array {
  const writer = new ByteWriter(items.reduce((sum, { request }) => sum + ITEM_HEADER_BYTES + request.body.length, 1));
  writer.u8(items.length);
  let method = '';
  const writeMethod = (name: string): void => writer.string(name);
  for (const { id, request } of items) {
    writer.u32(id);
    writer.optional(request.method === method ? null : request.method, writeMethod);
    method = request.method;
    writer.duration(request.timeoutMs);
    writer.bytes(request.body);
  }
  return writer.finish();
}

/**
 * Decodes a `request-batch`. The bodies are views of `bytes`.
 * @throws ProtocolError
 */
export function decodeRequestBatch(bytes: Uint8Array): BatchedRequest[] {
  let method = '';
  return decodeBatch(bytes, (reader) => {
    const id = reader.u32();
    const hasMethod = reader.boolean();
    if (hasMethod) {
      method = reader.string();
    }
    return { id, request: { method, timeoutMs: reader.duration(), isUrgent: false, body: reader.bytes() } };
  });
}

export function encodeResponseBatch(items: readonly BatchedResponse[]): Uint8Array {
  const writer = new ByteWriter(items.reduce((sum, { body }) => sum + ITEM_HEADER_BYTES + body.length, 1));
  writer.u8(items.length);
  for (const { id, body } of items) {
    writer.u32(id);
    writer.bytes(body);
  }
  return writer.finish();
}

/**
 * Decodes a `response-batch`. The bodies are views of `bytes`.
 * @throws ProtocolError
 */
export function decodeResponseBatch(bytes: Uint8Array): BatchedResponse[] {
  return decodeBatch(bytes, (reader) => ({ id: reader.u32(), body: reader.bytes() }));
}

function decodeBatch<Item>(bytes: Uint8Array, readItem: (reader: ByteReader) => Item): Item[] {
  const reader = new ByteReader(bytes, invalidBatch);
  const count = reader.u8();
  if (count === 0 || count > BATCH_CALLS_MAX) {
    throw invalidBatch(`it has ${count} items, but must have 1 to ${BATCH_CALLS_MAX}`);
  }
  const items: Item[] = [];
  while (items.length < count) {
    items.push(readItem(reader));
  }
  reader.end();
  return items;
}
