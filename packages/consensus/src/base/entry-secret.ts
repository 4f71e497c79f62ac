/**
 * Gives the randomness of an entry access to the cluster's secret, from cluster version 8 on. An effect's key shows all
 * else that the randomness depends on.
 *
 * A context is public: programs log it, store it, and copy its fields. The secret is therefore a private field of its
 * `logId`, which survives such a copy, and which nothing else can read.
 */

import { createHmac } from 'node:crypto';
import { type LogId, logId } from '../core/ids.ts';
import type { ApplyContext } from './ports/apply-function.ts';

/** Its constructor returns the argument, so that a subclass adds its private fields to a plain object. */
class Existing {
  constructor(object: object) {
    // biome-ignore lint/correctness/noConstructorReturn: a `WeakMap` would cost each command many times as much
    return object;
  }
}

class WithSecret extends Existing {
  readonly #secret: string;

  constructor(at: LogId, secret: string) {
    super(at);
    this.#secret = secret;
  }

  static secretOf(at: LogId): string | null {
    return #secret in at ? at.#secret : null;
  }
}

/** Returns a new `LogId` for the context of an entry. */
export function logIdWithSecret(term: number, index: number, secret: string | null): LogId {
  const at = logId(term, index);
  if (secret !== null) {
    new WithSecret(at, secret);
  }
  return at;
}

export function secretOf(context: ApplyContext): string | null {
  return WithSecret.secretOf(context.logId);
}

/** Returns 32 bytes that depend on the context, and cannot be computed without the secret. The result must never change. */
export function secretBytes(secret: string, context: ApplyContext, purpose: string | number): Buffer {
  return createHmac('sha256', secret)
    .update(`${seedOf(context)}:${purpose}`)
    .digest();
}

/** The seed includes the version, because the migrations of several versions may run at the same position. */
export function seedOf({ logId: { term, index }, timeMs, version, nonce }: ApplyContext): string {
  return `${term}:${index}:${timeMs}:${version}:${nonce}`;
}
