/** Generates client operations from the seed. */
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { Operations } from '../client/clients.ts';
import type { Value } from './chaos-state.ts';

/** The input of the key-value model of the checker. */
export type KeyInput =
  | { readonly type: 'get'; readonly key: string }
  | { readonly type: 'put'; readonly key: string; readonly value: Value }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'cas'; readonly key: string; readonly from: Value; readonly to: Value }
  | { readonly type: 'list'; readonly prefix: string };

export type KeyOutput = Value | readonly (readonly [string, Value])[];

/** The keys of a group. They are listed together, so the checker must treat them as one partition. */
const KEYS = ['a', 'b', 'c', 'd'];

/** Clients then move to a new group, which keeps each partition of the history small however long the run is. */
const OPERATIONS_PER_GROUP = 300;

/** The probability of listing an older group, which would reveal a lost write. */
const OLD_GROUP_CHANCE = 0.03;

export class KeyOperations implements Operations<KeyInput, KeyOutput> {
  readonly #random: SeededRandom;
  /** The last value observed for each key, so that some compare-and-set operations succeed. */
  readonly #seen = new Map<string, KeyOutput>();
  #drawn = 0;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed).fork('operations');
  }

  /** Lists every key that was ever written. */
  final(): readonly KeyInput[] {
    const groups = Math.floor(Math.max(0, this.#drawn - 1) / OPERATIONS_PER_GROUP) + 1;
    return Array.from({ length: groups }, (_, group) => ({ type: 'list', prefix: prefixOf(group) }));
  }

  next(): KeyInput {
    const random = this.#random;
    const group = Math.floor(this.#drawn / OPERATIONS_PER_GROUP);
    this.#drawn += 1;
    if (group > 0 && random.chance(OLD_GROUP_CHANCE)) {
      return { type: 'list', prefix: prefixOf(random.integer(0, group - 1)) };
    }
    return this.#draw(prefixOf(group));
  }

  onSuccess(input: KeyInput, output: KeyOutput): void {
    if (input.type === 'get') {
      this.#seen.set(input.key, output);
    } else if (input.type === 'put') {
      this.#seen.set(input.key, input.value);
    } else if (input.type === 'cas' && output === true) {
      this.#seen.set(input.key, input.to);
    }
  }

  #draw(prefix: string): KeyInput {
    const random = this.#random;
    const key = `${prefix}${random.pick(KEYS)}`;
    const dice = random.next();
    // Each write has a unique value, so a read identifies the write that it observed.
    if (dice < 0.35) {
      return { type: 'put', key, value: this.#drawn };
    }
    if (dice < 0.55) {
      return { type: 'cas', key, from: this.#expected(key), to: this.#drawn };
    }
    if (dice < 0.6) {
      return { type: 'delete', key };
    }
    if (dice < 0.9) {
      return { type: 'get', key };
    }
    return { type: 'list', prefix };
  }

  #expected(key: string): string | number | boolean | null {
    const seen = this.#seen.get(key);
    return typeof seen === 'object' || seen === undefined ? null : seen;
  }
}

function prefixOf(group: number): string {
  return `g${group}/`;
}
