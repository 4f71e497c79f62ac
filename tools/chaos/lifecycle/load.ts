/** The clients of a lifecycle run, which retry safe errors and no others, and their statistics. */
import { setTimeout as delay } from 'node:timers/promises';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { Ledger } from './ledger.ts';
import { type Post, type Product, SafeError } from './product.ts';
import type { Release } from './release.ts';
import { connect } from './service-client.ts';

const CLIENT_COUNT = 3;
const RETRY_PAUSE_MS = 100;
const RETRY_TIMEOUT_MS = 30_000;
/** The share of the writes that go to the first group. The other groups hibernate between theirs. */
const FIRST_GROUP_SHARE = 0.9;

/** The statistics of one kind of step. A write counts for the step in which it began, unless a `kill` made it fail. */
export interface Tally {
  count: number;
  acknowledged: number;
  failed: number;
  /** The longest time without an acknowledged write. */
  gapMs: number;
}

export class Load {
  readonly ledger: Ledger = new Ledger();
  readonly tallies: Map<string, Tally> = new Map();
  readonly #product: Product;
  readonly #random: SeededRandom;
  readonly #ratePerSecond: number;
  #tally = newTally();
  /** The time of the last acknowledged write, or of the start of the clients. */
  #gapStartMs = performance.now();
  #clients: readonly Promise<void>[] = [];
  #isStopping = false;

  constructor(product: Product, random: SeededRandom, ratePerSecond: number) {
    this.#product = product;
    this.#random = random;
    this.#ratePerSecond = ratePerSecond;
  }

  /** Attributes what follows to this kind of step. */
  enter(step: string): void {
    this.#measureGap();
    this.#tally = this.tallies.get(step) ?? newTally();
    this.#tally.count += 1;
    this.tallies.set(step, this.#tally);
  }

  start(release: Release): void {
    this.#isStopping = false;
    this.#gapStartMs = performance.now();
    this.#clients = Array.from({ length: CLIENT_COUNT }, () => this.#keepWriting(release));
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#clients);
  }

  connect(release: Release): Post {
    return connect(release, this.#product, (ready) => this.#random.shuffle(ready)[0]);
  }

  /** Retries with the same ID, so the ledger shows a safe error whose write was applied. */
  async write(post: Post, group: number): Promise<void> {
    const id = this.ledger.begin();
    const tally = this.#tally;
    for (const deadlineMs = performance.now() + RETRY_TIMEOUT_MS; ; await delay(RETRY_PAUSE_MS)) {
      try {
        await this.#product.write(post, group, id);
        break;
      } catch (error) {
        if (error instanceof SafeError) {
          if (performance.now() < deadlineMs) {
            continue;
          }
          this.ledger.end(id, 'failed');
        }
        (this.#tally === this.tallies.get('kill') ? this.#tally : tally).failed += 1;
        throw new Error(`write ${id} to group ${group} failed: ${Object(error).message}`);
      }
    }
    this.ledger.end(id, 'ok');
    tally.acknowledged += 1;
    this.#measureGap();
    this.#gapStartMs = performance.now();
  }

  #measureGap(): void {
    this.#tally.gapMs = Math.max(this.#tally.gapMs, performance.now() - this.#gapStartMs);
  }

  async #keepWriting(release: Release): Promise<void> {
    const random = this.#random;
    const post = this.connect(release);
    while (!this.#isStopping) {
      const group = random.chance(FIRST_GROUP_SHARE) ? 0 : random.below(this.#product.groupCount);
      await this.write(post, group).catch((error) => release.machine.print(error.message));
      await delay(random.between(0, (2000 * CLIENT_COUNT) / this.#ratePerSecond));
    }
  }
}

function newTally(): Tally {
  return { count: 0, acknowledged: 0, failed: 0, gapMs: 0 };
}
