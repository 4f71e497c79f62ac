/** A live configuration value that is parsed once per change and read synchronously. */
import type { Freshness } from 'zlayer-consensus/client';
import { checkFunction } from 'zlayer-consensus/toolkit';
import type { KeyValue } from '../core/requests.ts';
import { itemOf } from './items.ts';

/**
 * Parses a stored value. It is either a function that receives the stored string, or a schema (such as Zod's) that
 * receives the string parsed as JSON. Both reject a value by throwing.
 */
export type ConfigSchema<T> = ((text: string) => T) | { parse(json: unknown): T };

/** @throws TypeError if `schema` is neither a function nor an object with `parse` */
export function parserOf<T>(schema: ConfigSchema<T>): (text: string) => T {
  if (typeof schema === 'function') {
    return schema;
  }
  checkFunction('parse', schema?.parse);
  return (text) => schema.parse(JSON.parse(text));
}

export interface ConfigDeps<T> {
  /** Returns the store's revision, or `null` after shutdown. Called on every access, so it must be cheap. */
  readonly newestRevision: () => number | null;
  readonly read: () => KeyValue | undefined;
  /** Reads the key at an older revision. Returns `null` if that revision is not available. */
  readonly readAt: (revision: number) => KeyValue | undefined | null;
  readonly parse: (text: string) => T;
  readonly freshness: () => Freshness;
}

/** The parsed, automatically updated value of one key. Returned by `config`. */
export class Config<T> {
  readonly #deps: ConfigDeps<T>;
  #value: T | null = null;
  #error: unknown = null;
  #modRevision = 0;
  /** The store's revision at the last refresh. The key is read again only when the revision has changed. */
  #seenRevision: number | null = null;

  /** @internal Use `Coordination.config`. */
  constructor(deps: ConfigDeps<T>) {
    this.#deps = deps;
    this.refresh();
  }

  /**
   * The latest valid value that this process has seen; `null` if the key does not exist. Invalid values are skipped.
   */
  get value(): T | null {
    this.refresh();
    return this.#value;
  }

  /**
   * The reason why `value` may be out of date: a failure to receive changes, or the parser's error. Otherwise `null`.
   */
  get error(): unknown {
    this.refresh();
    return this.#deps.freshness().error ?? this.#error;
  }

  /** The time in milliseconds during which changes may have been missed. See `Keys.freshness`. */
  get staleMs(): number {
    return this.#deps.freshness().staleMs;
  }

  /** @internal Called after each change, so that a valid value is seen before a compaction removes it. */
  refresh(): void {
    const revision = this.#deps.newestRevision();
    if (revision === null || revision === this.#seenRevision) {
      return;
    }
    const isFirst = this.#seenRevision === null;
    this.#seenRevision = revision;
    const newest = this.#deps.read();
    const { modRevision = 0 } = newest ?? {};
    if (modRevision === this.#modRevision) {
      return;
    }
    const failure = this.#tryParse(newest);
    this.#error = failure === null ? null : failure.error;
    if (failure !== null && !isFirst) {
      this.#fallBack(modRevision);
    }
    this.#modRevision = modRevision;
  }

  /** Falls back to the newest valid value written since the previous refresh, if there is one. */
  #fallBack(revision: number): void {
    let older = this.#deps.readAt(revision - 1);
    while (older !== null && older?.modRevision !== this.#modRevision) {
      const failure = this.#tryParse(older);
      if (failure === null) {
        return;
      }
      older = this.#deps.readAt((older?.modRevision ?? 0) - 1);
    }
  }

  /** Parses and stores a value. Returns the parser's error, or `null` on success. */
  #tryParse(keyValue: KeyValue | undefined): { readonly error: unknown } | null {
    try {
      this.#value = keyValue === undefined ? null : this.#deps.parse(String(itemOf(keyValue).value));
      return null;
    } catch (error) {
      return { error };
    }
  }
}
