/** The application that simulated clusters run: a store of registers and append-only lists. */

import { MemStateMachine } from '../../packages/consensus/src/adapters/storage/memory/mem-state-machine.ts';
import type { LogId } from '../../packages/consensus/src/core/ids.ts';
import type { SimProcess } from '../../packages/testing/src/simulated/time/sim-process.ts';

/** The write operations. Reads do not go through the log. */
export type KvOperation = 'set' | 'cas' | 'cas-or-throw' | 'append';

/** A request proposed by a simulated client. */
export interface KvRequest {
  /** Unique within a run. */
  readonly callId: number;
  readonly operation: KvOperation;
  readonly key: string;
  readonly value: number;
  /** The expected value of `cas` and `cas-or-throw`, or `null` for an unset register. */
  readonly expected: number | null;
  /** Number of filler bytes, which make request sizes vary. */
  readonly padding: number;
}

/**
 * - `set`: the previous value, or `null`.
 * - `cas`: 1 if the value was replaced, otherwise 0.
 * - `cas-or-throw`: 1 if the value was replaced; otherwise `apply` throws.
 * - `append`: the new length of the list.
 */
export type KvResponse = number | null;

/** The recorded response of a request for which `apply` threw. */
export const THREW = -1;

/** Registers hold a number, lists an array. */
export type KvValue = number | number[];
export type KvState = Map<string, KvValue>;

/** The key of a hash of all requests ever applied to the state. */
export const DIGEST_KEY = '#digest';

/** The key that the `wrong-state` fault writes. No client reads it. */
export const WRONG_KEY = '#wrong';

/** The key prefix under which a durable state stores the library's records. */
export const RECORD_KEY = '~';

/** Keys that start with `l` name lists. */
export function isListKey(key: string): boolean {
  return key.startsWith('l');
}

/** The `apply` function of the simulated application, shared by all nodes and the reference state. */

export interface KvApplyContext {
  readonly logId: LogId;
  readonly timeMs: number;
}

/** Thrown after the state has been partly modified, as can happen in a real application. */
export class KvMismatchError extends Error {}

export function applyKv(state: KvState, request: KvRequest, { logId, timeMs }: KvApplyContext): KvResponse {
  const digest = digestOf(state);
  state.set(DIGEST_KEY, mix(mix(mix(digest, request.callId), logId.index * 31 + logId.term), timeMs));
  const { key, value } = request;
  const before = state.get(key);
  switch (request.operation) {
    case 'append': {
      const list = listOf(before);
      list.push(value);
      state.set(key, list);
      return list.length;
    }
    case 'cas':
      if (registerOf(before) !== request.expected) {
        return 0;
      }
      state.set(key, value);
      return 1;
    case 'cas-or-throw':
      if (registerOf(before) !== request.expected) {
        state.set(DIGEST_KEY, mix(digestOf(state), THREW));
        throw new KvMismatchError(`${key} is not ${request.expected}`);
      }
      state.set(key, value);
      return 1;
    case 'set':
      state.set(key, value);
      return registerOf(before);
  }
}

/** Returns a hash of all requests applied so far, in order. */
export function digestOf(state: KvState): number {
  const digest = state.get(DIGEST_KEY);
  return typeof digest === 'number' ? digest : 0;
}

/** Returns a hash of the state, excluding injected divergence and the library's own records. */
export function stateHash(state: KvState): number {
  let hash = 0;
  for (const key of [...state.keys()].sort()) {
    if (key === WRONG_KEY || key.startsWith(RECORD_KEY)) {
      continue;
    }
    for (let position = 0; position < key.length; position += 1) {
      hash = mix(hash, key.charCodeAt(position));
    }
    const value = state.get(key);
    if (typeof value === 'number') {
      hash = mix(hash, value);
    } else {
      for (const item of value ?? []) {
        hash = mix(hash, item);
      }
    }
  }
  return hash;
}

export function registerOf(value: KvValue | undefined): number | null {
  return typeof value === 'number' ? value : null;
}

export function listOf(value: KvValue | undefined): number[] {
  return Array.isArray(value) ? value : [];
}

function mix(hash: number, value: number): number {
  const low = Math.imul(hash ^ (value | 0), 0x0100_0193);
  return (low ^ (low >>> 15) ^ Math.floor(value / 4_294_967_296)) >>> 0;
}

const FILLER_KEY_BYTES = 8192;

/** Creates the in-memory state machine, whose state is lost when the process ends. `stateHash` ignores the filler. */
export function makeMemKv(
  process: SimProcess,
  fillerBytes: number = 0,
): MemStateMachine<KvState, KvRequest, KvResponse> {
  const filler = Array.from({ length: fillerBytes / FILLER_KEY_BYTES }, (_, at): [string, KvValue] => [
    `${RECORD_KEY}${at}`.padEnd(FILLER_KEY_BYTES),
    0,
  ]);
  return new MemStateMachine({ initialState: () => new Map(filler), apply: applyKv, clock: process, timers: process });
}
