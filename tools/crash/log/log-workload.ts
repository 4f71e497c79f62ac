/** Writes to a durable log until the process is killed. */
import { issueWrite, type OpenedLog } from '../../../packages/testing/src/conformance/log-store/log-model.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { Reporter } from '../support/reporter.ts';
import { FINISHED, type VictimTask } from '../support/victim.ts';
import { LAZY_WRITE, LogPlan } from './log-plan.ts';
import { modelOf, openLog } from './opened-log.ts';

const WRITES_MAX = 4000;
const IN_FLIGHT_MAX = 64;

/** Keeps several writes in flight most of the time, as a node does. */
export async function runLogWorkload({ directory, seed }: VictimTask, reporter: Reporter): Promise<void> {
  reporter.report('opening', 0);
  const opened = await openLog(directory);
  let model = await modelOf(opened);
  reporter.report('opened', 0);
  const plan = new LogPlan(seed);
  const pauses = new Pauses(seed);
  for (let number = 0; number < WRITES_MAX; number += 1) {
    const write = plan.next(model);
    reporter.report(`call ${write.type}`, number);
    const done = issueWrite(opened, write);
    pauses.add(write.type === LAZY_WRITE ? done : done.then(() => reporter.report(`done ${write.type}`, number)));
    model = model.after(write);
    if (!plan.isInBurst) {
      await pauses.next();
    }
  }
  await pauses.all();
  await closeAndReport(opened, reporter);
}

async function closeAndReport({ store }: OpenedLog, reporter: Reporter): Promise<void> {
  reporter.report('closing', 0);
  await store.close();
  reporter.report('closed', 0);
  reporter.report(FINISHED, 0);
}

/** Chooses how long to wait between writes: not at all, for one event-loop tick, or until all writes are done. */
class Pauses {
  readonly #random: SeededRandom;
  #inFlight: Promise<void>[] = [];

  constructor(seed: number) {
    this.#random = new SeededRandom(seed + 1);
  }

  add(write: Promise<void>): void {
    this.#inFlight.push(write);
  }

  async next(): Promise<void> {
    const pause = this.#random.weighted({ none: 4, tick: 3, all: 2 });
    if (pause === 'all' || this.#inFlight.length > IN_FLIGHT_MAX) {
      await this.all();
    } else if (pause === 'tick') {
      await new Promise((resolve) => setImmediate(resolve));
    }
  }

  async all(): Promise<void> {
    await Promise.all(this.#inFlight);
    this.#inFlight = [];
  }
}
