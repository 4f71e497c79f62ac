/** The benchmark workload: a replicated map of strings, and write requests of a chosen size. */

import { setTimeout } from 'node:timers/promises';
import { type ConsensusNode, msgpackCodec } from 'zlayer-consensus';
import type { StateMachine } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';

export interface KvRequest {
  readonly key: string;
  readonly value: string;
}

/** The number of keys. */
export type KvResponse = number;

export type KvStateMachine = MemStateMachine<Map<string, string>, KvRequest, KvResponse>;

/** Writes cycle through this many keys, so the state stays small and the cost of the log dominates. */
export const HOT_KEYS = 1000;

/** @param applyMs how long each request blocks the thread, to simulate a slow state machine */
export function kvStateMachine(applyMs = 0): KvStateMachine {
  return new MemStateMachine<Map<string, string>, KvRequest, KvResponse>({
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
  get(key: string): string | undefined;
}

export function kvInMemory(applyMs = 0): KvStore {
  const stateMachine = kvStateMachine(applyMs);
  return { stateMachine, get: (key) => stateMachine.state.get(key) };
}

/** A map that starts with `count` objects. A request modifies one of them in place. */
export function kvOfObjects(count: number): KvStore {
  const stateMachine = new MemStateMachine({
    initialState: () => new Map(Array.from({ length: count }, (_, id) => [keyOf(id), { id, value: '', writes: 0 }])),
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
export function requestSource(encodedBytes: number, keys: number = HOT_KEYS): () => KvRequest {
  const value = 'v'.repeat(valueLength(encodedBytes));
  let count = 0;
  return () => {
    const request = { key: keyOf(count % keys), value };
    count += 1;
    return request;
  };
}

function valueLength(encodedBytes: number): number {
  const codec = msgpackCodec<KvRequest, KvResponse>();
  // The header of a MessagePack string takes 1 to 5 bytes, depending on its length.
  for (let length = encodedBytes; length > 0; length -= 1) {
    const bytes = codec.encodeRequest({ key: keyOf(0), value: 'v'.repeat(length) }).byteLength;
    if (bytes === encodedBytes) {
      return length;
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
