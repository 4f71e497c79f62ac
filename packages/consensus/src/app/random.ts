/** Random numbers and IDs that are the same on every node. The algorithms must never change, or replicas diverge. */

import { createHash } from 'node:crypto';
import { secretBytes, secretOf, seedOf } from '../base/entry-secret.ts';
import type { ApplyContext } from '../base/ports/apply-function.ts';
import { runningSecret } from '../base/system/entry-globals.ts';

/**
 * Randomness that is the same on every node. From cluster version 8 on, it is derived from a secret of the cluster, so only
 * those who can read a node's disk or a backup can predict it.
 */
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
export function seededRandom(context: ApplyContext): DeterministicRandom {
  // A context that was kept in the state has lost its secret on the nodes that have since loaded a snapshot.
  const secret = runningSecret() ?? secretOf(context);
  const at = { logId: context.logId, timeMs: context.timeMs, version: context.version, nonce: context.nonce };
  let count = 0;
  const next = (): Buffer => {
    count += 1;
    return secret === null
      ? createHash('sha256')
          .update(`${seedOf(at)}:${count}`)
          .digest()
      : secretBytes(secret, at, count);
  };
  return {
    random: () => next().readUIntBE(0, 6) / 2 ** 48,
    uuid: () => next().toString('hex').replace(UUID_DIGITS, '$1-$2-4$3-8$4-$5'),
  };
}

const UUID_DIGITS = /^(.{8})(.{4})(.{3})(.{3})(.{12}).*$/;
