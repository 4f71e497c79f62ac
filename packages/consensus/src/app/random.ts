/** Random numbers and IDs that are the same on every node. The algorithms must never change, or replicas diverge. */

import { createHash } from 'node:crypto';
import type { ApplyContext } from '../base/ports/apply-function.ts';

/** Deterministic randomness. Anyone who knows a request's context can predict it, so never use it for secrets. */
export interface DeterministicRandom {
  /** Returns a number in [0, 1), like `Math.random`. */
  random(): number;
  /** Returns an ID in the format of a version 4 UUID. */
  uuid(): string;
}

/**
 * Returns a generator that is seeded with the context of a request, for a plain `apply`. A command has the same methods
 * on its context. Call it once per request: each generator starts with the same values.
 *
 * @example
 * ```ts
 * const orders = new MemStateMachine({
 *   initialState: () => new Map<string, string>(),
 *   apply(items, item: string, context) {
 *     const id = seededRandom(context).uuid();
 *     items.set(id, item);
 *     return id;
 *   },
 * });
 * ```
 *
 * @param context - The third argument of `apply`.
 */
export function seededRandom({ logId, timeMs, version, nonce }: ApplyContext): DeterministicRandom {
  // The seed includes the version, because the migrations of several versions may run at the same position.
  const seed = `${logId.term}:${logId.index}:${timeMs}:${version}:${nonce}`;
  let count = 0;
  const next = (): Buffer => {
    count += 1;
    return createHash('sha256').update(`${seed}:${count}`).digest();
  };
  return {
    random: () => next().readUIntBE(0, 6) / 2 ** 48,
    uuid: () => next().toString('hex').replace(UUID_DIGITS, '$1-$2-4$3-8$4-$5'),
  };
}

const UUID_DIGITS = /^(.{8})(.{4})(.{3})(.{3})(.{12}).*$/;
