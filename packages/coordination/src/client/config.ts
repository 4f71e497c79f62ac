/** A value that is parsed once for each change, and read at any time without waiting. */
import type { Freshness } from 'zlayer-consensus/client';
import type { KeyValue } from '../core/requests.ts';
import { checkFunction } from './check-arguments.ts';
import { itemOf } from './items.ts';

/** A function that is given the text, or a schema, such as one of Zod, that is given the JSON in it. Both throw to refuse. */
export type ConfigSchema<T> = ((text: string) => T) | { parse(json: unknown): T };

/** @throws TypeError when it is neither */
export function parserOf<T>(schema: ConfigSchema<T>): (text: string) => T {
  if (typeof schema === 'function') {
    return schema;
  }
  checkFunction('parse', schema?.parse);
  return (text) => schema.parse(JSON.parse(text));
}

export interface ConfigParts<T> {
  /** Of the whole state, as often as it is asked for; `null` when there will be no other. */
  readonly newestRevision: () => number | null;
  readonly read: () => KeyValue | undefined;
  /** As it was at an older revision; `null` if that is not known any more. */
  readonly readAt: (revision: number) => KeyValue | undefined | null;
  readonly parse: (text: string) => T;
  readonly freshness: () => Freshness;
}

export class Config<T> {
  readonly #parts: ConfigParts<T>;
  #value: T | null = null;
  #error: unknown = null;
  #modRevision = 0;
  /** Nothing has to be read again before there is another one. */
  #seenRevision: number | null = null;

  /** @internal Use `Coordination.config`. */
  constructor(parts: ConfigParts<T>) {
    this.#parts = parts;
    this.refresh();
  }

  /** As this node knows it; `null` if there is no such key. What can't be parsed leaves the value before it. */
  get value(): T | null {
    this.refresh();
    return this.#value;
  }

  /** Why `value` may be out of date: the failure that keeps changes from arriving, or what `parse` threw; else `null`. */
  get error(): unknown {
    this.refresh();
    return this.#parts.freshness().error ?? this.#error;
  }

  /** For how long changes of the key may have been missed, in milliseconds. See `Keys.freshness`. */
  get staleMs(): number {
    return this.#parts.freshness().staleMs;
  }

  /** @internal To be called after changes: a good value must be seen before a compaction takes it. */
  refresh(): void {
    const revision = this.#parts.newestRevision();
    if (revision === null || revision === this.#seenRevision) {
      return;
    }
    const isFirst = this.#seenRevision === null;
    this.#seenRevision = revision;
    const newest = this.#parts.read();
    const { modRevision = 0 } = newest ?? {};
    if (modRevision === this.#modRevision) {
      return;
    }
    const refusal = this.#take(newest);
    this.#error = refusal === null ? null : refusal.error;
    if (refusal !== null && !isFirst) {
      this.#takeBefore(modRevision);
    }
    this.#modRevision = modRevision;
  }

  /** Takes the newest good value of those that came since the last look, if there is one. */
  #takeBefore(revision: number): void {
    let older = this.#parts.readAt(revision - 1);
    while (older !== null && older?.modRevision !== this.#modRevision && this.#take(older) !== null) {
      older = this.#parts.readAt((older?.modRevision ?? 0) - 1);
    }
  }

  /** Returns what `parse` threw, or `null`. */
  #take(keyValue: KeyValue | undefined): { readonly error: unknown } | null {
    try {
      this.#value = keyValue === undefined ? null : this.#parts.parse(String(itemOf(keyValue).value));
      return null;
    } catch (error) {
      return { error };
    }
  }
}
