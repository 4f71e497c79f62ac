/** The one wrong wall clock of a run of `app` or `groups`, and the orders that show its effect on the log's time. */

import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { ClockSplit } from '../../../packages/consensus/src/core/rejection.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { KEY_RETENTION_MS, type Order } from '../oracles/log-time.ts';
import type { Tally } from '../tally.ts';
import type { Trace } from '../trace.ts';

export const CLOCK_SITUATIONS = [
  'clock set back',
  'clock set forward',
  'clock corrected',
  'quiet for longer than keys are retained',
  'writes waited for split clocks',
] as const;

export const QUIET_MS: number = KEY_RETENTION_MS + 500;

/** Two minutes, an hour, two days and ten years. */
const ERRORS_MS = [120_000, 3_600_000, 172_800_000, 315_360_000_000];

export interface WrongClockDeps {
  readonly ids: readonly NodeId[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly situations: Pick<Tally<(typeof CLOCK_SITUATIONS)[number]>, 'count'>;
  readonly trueMs: () => number;
  readonly setError: (id: NodeId, errorMs: number) => void;
  readonly onViolation: (property: string, message: string) => void;
}

export class WrongClock {
  readonly id: NodeId;
  readonly #deps: WrongClockDeps;
  readonly #orders: Order[] = [];
  #errorMs = 0;

  constructor(deps: WrongClockDeps) {
    this.#deps = deps;
    this.id = deps.random.pick(deps.ids);
  }

  get errorMs(): number {
    return this.#errorMs;
  }

  setWrong(): void {
    const { random, situations } = this.#deps;
    this.#set(random.pick([-1, -1, 1]) * random.pick(ERRORS_MS));
    situations.count(this.#errorMs < 0 ? 'clock set back' : 'clock set forward');
  }

  correct(): void {
    this.#deps.situations.count('clock corrected', this.#errorMs !== 0);
    this.#set(0);
  }

  /** Corrects the clock, or gives it a new error. */
  change(): void {
    if (this.#errorMs !== 0 && this.#deps.random.chance(0.5)) {
      this.correct();
    } else {
      this.setWrong();
    }
  }

  newOrder(): Order {
    const order = { key: `order-${this.#orders.length}`, calledMs: this.#deps.trueMs() };
    this.#orders.push(order);
    return order;
  }

  /** Returns a new order, or a recent one to repeat. */
  drawOrder(): Order {
    const { random } = this.#deps;
    return this.#orders.length > 0 && random.chance(0.5) ? random.pick(this.#orders.slice(-10)) : this.newOrder();
  }

  /** A leader may make writes wait only if it knows just two clocks, of which this is one. */
  checkSplit(split: ClockSplit | null): void {
    if (split === null) {
      return;
    }
    const known = [...split.earlier, ...split.later];
    this.#deps.situations.count('writes waited for split clocks');
    if (known.length !== 2 || !known.includes(this.id)) {
      this.#deps.onViolation('right clocks never wait', JSON.stringify(split));
    }
  }

  #set(errorMs: number): void {
    this.#errorMs = errorMs;
    this.#deps.trace.line(this.id, `CLOCK is off by ${errorMs} ms`);
    this.#deps.setError(this.id, errorMs);
  }
}
