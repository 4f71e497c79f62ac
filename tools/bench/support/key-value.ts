/** The benchmark workload: a replicated map, and write requests of a chosen size. */

import { setTimeout } from 'node:timers/promises';
import { type ConsensusNode, msgpackCodec } from 'zlayer-consensus';
import type { StateMachine } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';

/** What a request writes: a string, a `Uint8Array`, or a document of nested objects and arrays. */
export type ValueKind = 'text' | 'binary' | 'document';

type KvValue = string | object;

export interface KvRequest {
  readonly key: string;
  readonly value: KvValue;
}

/** The number of keys. */
export type KvResponse = number;

type KvStateMachine = MemStateMachine<Map<string, KvValue>, KvRequest, KvResponse>;

/** Writes cycle through this many keys. The state has 250 KiB with requests of 256 B, but 63 MiB with those of 64 KiB. */
export const HOT_KEYS = 1000;

/** @param applyMs how long each request blocks the thread, to simulate a slow state machine */
export function kvStateMachine(applyMs = 0): KvStateMachine {
  return new MemStateMachine<Map<string, KvValue>, KvRequest, KvResponse>({
    initialState: () => new Map(),
    apply(state, { key, value }) {
      const untilMs = applyMs === 0 ? 0 : performance.now() + applyMs;
      do {
        state.set(key, value);
      } while (untilMs > 0 && performance.now() < untilMs);
      return state.size;
    },
  });
}

/** A state machine with read access to its map. */
export interface KvStore {
  readonly stateMachine: StateMachine<KvRequest, KvResponse>;
  get(key: string): KvValue | undefined;
}

export function kvInMemory(applyMs = 0): KvStore {
  const stateMachine = kvStateMachine(applyMs);
  return { stateMachine, get: (key) => stateMachine.state.get(key) };
}

/** A map that starts with `count` objects. A request modifies one of them in place. */
export function kvOfObjects(count: number): KvStore {
  const rowOf = (id: number): { id: number; value: KvValue; writes: number } => ({ id, value: '', writes: 0 });
  const stateMachine = new MemStateMachine({
    initialState: () => new Map(Array.from({ length: count }, (_, id) => [keyOf(id), rowOf(id)])),
    apply(state, { key, value }: KvRequest): KvResponse {
      const row = state.get(key);
      if (row !== undefined) {
        row.value = value;
        row.writes += 1;
      }
      return state.size;
    },
  });
  return { stateMachine, get: (key) => stateMachine.state.get(key)?.value };
}

/** Returns the key for a number. All keys have the same length. */
export function keyOf(number: number): string {
  return `key-${String(number).padStart(8, '0')}`;
}

/**
 * Returns a generator of requests that encode to exactly `encodedBytes` bytes and cycle through `keys` keys.
 * @throws RangeError if no request has that size
 */
export function requestSource(
  encodedBytes: number,
  keys: number = HOT_KEYS,
  kind: ValueKind = 'text',
): () => KvRequest {
  const value = valueOfSize(encodedBytes, kind);
  let count = 0;
  return () => {
    const request = { key: keyOf(count % keys), value };
    count += 1;
    return request;
  };
}

/** The lines of an order. They consist of 120 objects and arrays. */
const ORDER_LINES = Array.from({ length: 40 }, (_, line) => ({
  sku: `item-${line}`,
  quantity: line + 1,
  price: { cents: 1999 + line, currency: 'EUR' },
  tags: ['fragile', 'express'],
  isShipped: false,
}));

/** Each function returns a value whose size grows with `length`. */
const VALUES: Readonly<Record<ValueKind, (length: number) => KvValue>> = {
  text: (length) => 'v'.repeat(length),
  binary: (length) => new Uint8Array(length).fill(1),
  document: (length) => ({ lines: ORDER_LINES, note: 'v'.repeat(length) }),
};

function valueOfSize(encodedBytes: number, kind: ValueKind): KvValue {
  const codec = msgpackCodec<KvRequest, KvResponse>();
  const sizeOf = (value: KvValue): number => codec.encodeRequest({ key: keyOf(0), value }).byteLength;
  // The header of a MessagePack string takes 1 to 5 bytes, depending on its length.
  for (let length = encodedBytes - sizeOf(VALUES[kind](0)); length > 0; length -= 1) {
    const value = VALUES[kind](length);
    const bytes = sizeOf(value);
    if (bytes === encodedBytes) {
      return value;
    }
    if (bytes < encodedBytes) {
      break;
    }
  }
  throw new RangeError(`cannot build a request of exactly ${encodedBytes} bytes`);
}

/** The timeout of one attempt, so that a write sent to a failed leader is retried soon. */
const ATTEMPT_TIMEOUT_MS = 200;

/** The delay between attempts, which is also the resolution of failover times. */
const RETRY_DELAY_MS = 1;

/** Longer than any election takes. */
const RETRY_TIMEOUT_MS = 30_000;

/**
 * Retries a proposal until it is acknowledged. Used to measure how long a cluster is unavailable for writes.
 * @throws the last error, after 30 seconds
 */
export async function proposeUntilDone(
  node: ConsensusNode<KvRequest, KvResponse>,
  nextRequest: () => KvRequest,
): Promise<void> {
  const deadlineMs = performance.now() + RETRY_TIMEOUT_MS;
  for (;;) {
    try {
      await node.propose(nextRequest(), { timeoutMs: ATTEMPT_TIMEOUT_MS });
      return;
    } catch (error) {
      if (performance.now() > deadlineMs) {
        throw error;
      }
    }
    await setTimeout(RETRY_DELAY_MS);
  }
}
