/** Generates client operations from the seed. */
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { ClientInput, ClientOutput, ReadLevel } from './protocol.ts';

/** The keys of a group. They are listed together, so the checker must treat them as one partition. */
const KEYS = ['a', 'b', 'c', 'd'];

/** Clients then move to a new group, which keeps each partition of the history small however long the run is. */
const OPERATIONS_PER_GROUP = 300;

/** The probability of listing an older group, which would reveal a lost write. */
const OLD_GROUP_CHANCE = 0.03;

const LEASE_SHARE = 0.3;

export interface DrawnOperation {
  readonly input: ClientInput;
  readonly level: ReadLevel;
}

export class Workload {
  readonly #random: SeededRandom;
  /** The last value observed for each key, so that some compare-and-set operations succeed. */
  readonly #seen = new Map<string, ClientOutput>();
  #drawn = 0;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed).fork('operations');
  }

  /** The prefixes of all groups used so far. */
  get prefixes(): readonly string[] {
    const groups = Math.floor(Math.max(0, this.#drawn - 1) / OPERATIONS_PER_GROUP) + 1;
    return Array.from({ length: groups }, (_, group) => prefixOf(group));
  }

  next(): DrawnOperation {
    const random = this.#random;
    const group = Math.floor(this.#drawn / OPERATIONS_PER_GROUP);
    this.#drawn += 1;
    const level = random.chance(LEASE_SHARE) ? 'lease' : 'linearizable';
    if (group > 0 && random.chance(OLD_GROUP_CHANCE)) {
      return { input: { type: 'list', prefix: prefixOf(random.integer(0, group - 1)) }, level };
    }
    return { input: this.#draw(prefixOf(group)), level };
  }

  /** Records the observed value of a key. */
  see(key: string, value: ClientOutput): void {
    this.#seen.set(key, value);
  }

  #draw(prefix: string): ClientInput {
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
