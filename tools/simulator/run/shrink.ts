/** Minimizes a failing schedule by delta debugging (ddmin) over its items. */
import type { ScheduleItem } from '../schedule/fault-item.ts';
import { runSeed } from './run-seed.ts';
import type { SimOptions, SimResult } from './sim-options.ts';

/** The run to minimize, and the limit on attempts. */
export interface ShrinkOptions {
  readonly options: SimOptions;
  /** The run that failed. */
  readonly failed: SimResult;
  /** Called after each run. */
  readonly onRun?: (run: { readonly runs: number; readonly items: number }) => void;
}

const RUNS_MAX = 500;

/** The smallest failing run found, and the number of runs that it took. */
export interface Shrunk {
  readonly result: SimResult;
  readonly runs: number;
}

/** Resolves with the last run that failed in the same way. Unless `RUNS_MAX` was reached, its schedule is 1-minimal. */
export async function shrink(shrinkOptions: ShrinkOptions): Promise<Shrunk> {
  return await new Shrinking(shrinkOptions).run();
}

class Shrinking {
  readonly #options: ShrinkOptions;
  #best: SimResult;
  #runs = 0;

  constructor(options: ShrinkOptions) {
    this.#options = options;
    this.#best = options.failed;
  }

  async run(): Promise<Shrunk> {
    await this.#endEarly();
    let parts = 2;
    while (!this.#isSpent && this.#best.schedule.length > 0) {
      const before = this.#best.schedule.length;
      if (await this.#withoutOneOf(parts)) {
        parts = Math.max(2, parts - 1);
      } else if (parts >= before) {
        break;
      } else {
        parts = Math.min(before, 2 * parts);
      }
    }
    return { result: this.#best, runs: this.#runs };
  }

  get #isSpent(): boolean {
    return this.#runs >= RUNS_MAX;
  }

  /** Drops the faults that are scheduled after the failure. */
  async #endEarly(): Promise<void> {
    const { schedule, atMs } = this.#best;
    await this.#try(schedule.filter((item) => item.atMs <= atMs));
  }

  /** Removes each of the `parts` slices in turn, until the remaining schedule still fails. */
  async #withoutOneOf(parts: number): Promise<boolean> {
    const { schedule } = this.#best;
    const size = Math.ceil(schedule.length / parts);
    for (let start = 0; start < schedule.length && !this.#isSpent; start += size) {
      const rest = schedule.filter((_, position) => position < start || position >= start + size);
      if (await this.#try(rest)) {
        return true;
      }
    }
    return false;
  }

  async #try(schedule: readonly ScheduleItem[]): Promise<boolean> {
    if (schedule.length === this.#best.schedule.length) {
      return false;
    }
    const { options, onRun } = this.#options;
    this.#runs += 1;
    const result = await runSeed({ ...options, schedule, trace: undefined });
    const isSame = result.outcome === this.#best.outcome && result.property === this.#best.property;
    if (isSame) {
      this.#best = result;
    }
    onRun?.({ runs: this.#runs, items: this.#best.schedule.length });
    return isSame;
  }
}
