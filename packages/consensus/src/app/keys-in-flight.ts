/**
 * The new idempotency keys that a node has admitted and not yet stored. They already count against the room for keys.
 * The node does not learn how the call of a client ends, so a key that is not stored is forgotten after a while.
 */

import type { Usage } from './row-index.ts';

/** A key that is not stored counts for one to two of these periods. */
const PERIOD_MS = 1000;

export class KeysInFlight {
  /** The expected size of each key, by the period in which it was admitted. */
  #current = new Period();
  #previous = new Period();
  #startedMs = Number.NEGATIVE_INFINITY;
  /** The size of each command's latest key. */
  readonly #latestBytes = new Map<string, number>();

  get usage(): Usage {
    const count = this.#current.keys.size + this.#previous.keys.size;
    return { count, bytes: this.#current.bytes + this.#previous.bytes };
  }

  has(key: string): boolean {
    return this.#current.keys.has(key) || this.#previous.keys.has(key);
  }

  /** The outcome is not known yet. It is expected to be like the command's latest, or else to take `defaultBytes`. */
  add(key: string, defaultBytes: number): void {
    const bytes = this.#latestBytes.get(commandOf(key)) ?? defaultBytes;
    this.#current.keys.set(key, bytes);
    this.#current.bytes += bytes;
  }

  onStored(key: string, bytes: number): void {
    this.#latestBytes.set(commandOf(key), bytes);
    this.#current.delete(key);
    this.#previous.delete(key);
  }

  expire(nowMs: number): void {
    const elapsedMs = nowMs - this.#startedMs;
    if (elapsedMs >= PERIOD_MS) {
      this.#previous = elapsedMs < 2 * PERIOD_MS ? this.#current : new Period();
      this.#current = new Period();
      this.#startedMs = nowMs;
    }
  }
}

class Period {
  readonly keys = new Map<string, number>();
  bytes = 0;

  delete(key: string): void {
    this.bytes -= this.keys.get(key) ?? 0;
    this.keys.delete(key);
  }
}

/** A stored key has the form `command/idempotencyKey`. */
function commandOf(key: string): string {
  return key.slice(0, key.indexOf('/'));
}
