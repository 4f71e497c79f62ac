/** Runs random sequences of writes against a log store, and compares the store with an array model after each step. */
import assert, { AssertionError } from 'node:assert/strict';
import type { Entry } from 'zlayer-consensus/ports';
import { SeededRandom } from '../../seeded-random.ts';
import type { Checks } from '../conformance-suite.ts';
import { CRASH_TICKS, waitTicks } from '../crash-points.ts';
import { markHandled, messagesOf } from '../expect.ts';
import {
  describeWrites,
  expectOneOf,
  IssuedWrites,
  type LogStoreContext,
  modelsAfter,
  NO_BYTE_LIMIT,
} from './context.ts';
import { describeEntries, issueWrite, LogModel, type LogWrite } from './log-model.ts';
import { LogWriteGenerator } from './log-write-generator.ts';

/**
 * How each step of a history ends:
 * - `continue`: all writes resolve, and the same store is used for the next step.
 * - `reopen`: all writes resolve, and the store is closed and reopened.
 * - `crash`: some writes resolve, and then the process crashes.
 * - `crash-point`: the process crashes at a random disk operation, and sometimes again while reopening.
 */
export type StepEnd = 'continue' | 'reopen' | 'crash' | 'crash-point';

export interface LogHistoryOptions {
  readonly seed: number;
  readonly steps: number;
  readonly end: StepEnd;
}

const WRITES_MAX = 5;
const READS_MAX = 2;
const SHOWN_STEPS = 12;

/** Maximum disk operations before a crash. It is low enough that most steps are interrupted. */
const OPERATIONS_MAX = 14;

const CRASH_TICKS_OF_STEP = CRASH_TICKS.filter((ticks) => ticks <= 100);

/**
 * Runs one history. Each step issues several concurrent writes and reads, ends as `options.end` says, and then compares
 * the store with the model.
 */
async function runLogHistory(context: LogStoreContext, options: LogHistoryOptions): Promise<void> {
  const history = new LogHistory(context, options);
  for (let step = 1; step <= options.steps; step += 1) {
    try {
      await history.step();
    } catch (error) {
      throw history.explain(error, step);
    }
  }
}

class LogHistory {
  readonly #context: LogStoreContext;
  readonly #options: LogHistoryOptions;
  readonly #random: SeededRandom;
  readonly #generator: LogWriteGenerator;
  readonly #trace: string[] = [];
  #model = new LogModel();

  constructor(context: LogStoreContext, options: LogHistoryOptions) {
    this.#context = context;
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    this.#generator = new LogWriteGenerator(this.#random);
  }

  async step(): Promise<void> {
    const writes = this.#makeWrites();
    this.#trace.push(describeWrites(writes));
    switch (this.#options.end) {
      case 'continue':
        await this.#writeAndRead(writes);
        return;
      case 'reopen':
        await this.#writeAndRead(writes);
        await this.#context.reopen();
        await expectOneOf(this.#context, [this.#model]);
        return;
      case 'crash':
        await this.#crash(writes);
        return;
      case 'crash-point':
        await this.#crashAtOperation(writes);
        return;
    }
  }

  /** Wraps an error with the seed and the most recent writes, so that it can be reproduced. */
  explain(error: unknown, step: number): AssertionError {
    const { seed } = this.#options;
    const last = this.#trace.slice(-SHOWN_STEPS).map((line) => `  ${line}`);
    const explained = new AssertionError({
      message: `${messagesOf(error)}\n\nFailed at step ${step} of the history with seed ${seed}. Pass \`seed: ${seed}\` to the suite to run this history first. Writes in the last steps:\n${last.join('\n')}`,
    });
    explained.cause = error;
    return explained;
  }

  #makeWrites(): readonly LogWrite[] {
    const writes: LogWrite[] = [];
    let model = this.#model;
    for (let left = this.#random.integer(1, WRITES_MAX); left > 0; left -= 1) {
      const write = this.#generator.next(model);
      writes.push(write);
      model = model.after(write);
    }
    return writes;
  }

  async #writeAndRead(writes: readonly LogWrite[]): Promise<void> {
    const models = modelsAfter(this.#model, writes);
    const reads: Promise<void>[] = [];
    const promises: Promise<void>[] = [];
    for (const [position, write] of writes.entries()) {
      promises.push(markHandled(issueWrite(this.#context, write)));
      if (position < READS_MAX) {
        reads.push(markHandled(this.#read(models)));
      }
    }
    await Promise.all(promises);
    await Promise.all(reads);
    const last = models.at(-1) ?? this.#model;
    this.#model = last;
    await this.#read([last]);
    const entries = await this.#context.store.read(0, last.lastLogId.index + 1, NO_BYTE_LIMIT);
    assert.equal(describeEntries(entries), describeEntries(last.entries), 'the whole log');
  }

  async #crash(writes: readonly LogWrite[]): Promise<void> {
    const issued = new IssuedWrites(this.#context, this.#model, writes);
    const awaited = this.#random.integer(0, writes.length);
    await Promise.all(issued.promises.slice(0, awaited));
    await waitTicks(this.#random.pick(CRASH_TICKS_OF_STEP));
    await this.#endWith(issued);
  }

  async #crashAtOperation(writes: readonly LogWrite[]): Promise<void> {
    const frozen = this.#context.freezeAfter(this.#random.integer(0, OPERATIONS_MAX));
    const issued = new IssuedWrites(this.#context, this.#model, writes);
    await Promise.race([issued.settled(), frozen]);
    await this.#endWith(issued);
  }

  /**
   * Crashes now. The reopened store must contain all acknowledged writes, followed by any prefix of the unacknowledged
   * writes.
   */
  async #endWith(issued: IssuedWrites): Promise<void> {
    const possible = issued.possible();
    const { acknowledged, failure } = issued;
    this.#trace.push(`crash after ${acknowledged} of these writes were acknowledged`);
    await this.#context.crash(this.#random.integer(0, 2 ** 31));
    if (failure !== null) {
      throw failure;
    }
    await this.#context.makeNext();
    if (this.#options.end === 'crash-point' && this.#random.chance(0.3)) {
      await this.#crashWhileOpening();
    }
    await this.#context.open();
    this.#model = await expectOneOf(this.#context, possible);
    if (this.#random.chance(0.3)) {
      this.#trace.push('immediate second crash');
      await this.#context.crashAndReopen(this.#random.integer(0, 2 ** 31));
      await expectOneOf(this.#context, [this.#model]);
    }
  }

  async #crashWhileOpening(): Promise<void> {
    this.#trace.push('crash while reopening');
    const frozen = this.#context.freezeAfter(this.#random.integer(0, OPERATIONS_MAX));
    await Promise.race([markHandled(this.#context.open()), frozen]);
    await this.#context.crash(this.#random.integer(0, 2 ** 31));
    await this.#context.makeNext();
  }

  /** Reads a random range. The result must be a prefix of that range in one of the `possible` logs. */
  async #read(possible: readonly LogModel[]): Promise<void> {
    const fromIndex = this.#random.integer(0, this.#model.lastLogId.index + 1);
    const toIndex = fromIndex + this.#random.pick([0, 1, 3, 10, 1000]);
    const maxBytes = this.#random.pick([0, 50, 500, 5000, NO_BYTE_LIMIT]);
    const page = await this.#context.store.read(fromIndex, toIndex, maxBytes);
    const payloadBytes = page.reduce((sum, { payload }) => sum + payload.byteLength, 0);
    const what = `read(${fromIndex}, ${toIndex}, ${maxBytes})`;
    assert.ok(page.length <= 1 || payloadBytes <= maxBytes, `${what} returned ${payloadBytes} bytes of payload`);
    assert.ok(
      possible.some((model) => isPrefix(page, model.range(fromIndex, toIndex))),
      `${what} returned ${describeEntries(page)}; the log was ${possible.map((model) => describeEntries(model.entries)).join(', then ')}`,
    );
  }
}

/** True if `page` is a prefix of `range`. An empty `page` is accepted only if `range` is empty too. */
function isPrefix(page: readonly Entry[], range: readonly Entry[]): boolean {
  if (page.length === 0) {
    return range.length === 0;
  }
  return page.every(({ logId, timeMs }, position) => {
    const expected = range[position];
    return expected !== undefined && expected.logId.index === logId.index && expected.timeMs === timeMs;
  });
}

/** The number and length of the histories in a case, chosen to take a few seconds on a disk with slow syncs. */
interface Extent {
  readonly histories: number;
  readonly steps: number;
}

export const historyChecks: Checks<LogStoreContext> = {
  'matches an array model in random histories': histories('continue', { histories: 6, steps: 50 }),
};

/** Cases for persistent stores. */
export const reopenedHistoryChecks: Checks<LogStoreContext> = {
  'matches an array model in random histories with a reopen after every step': histories('reopen', {
    histories: 4,
    steps: 30,
  }),
};

/** Cases that need the `crash` capability. */
export const crashedHistoryChecks: Checks<LogStoreContext> = {
  'retains acknowledged writes, in order, in random histories with crashes': histories('crash', {
    histories: 8,
    steps: 25,
  }),
};

/** Cases that need the `crash-points` capability. */
export const crashPointHistoryChecks: Checks<LogStoreContext> = {
  'retains acknowledged writes, in order, in random histories with crashes at any disk operation': histories(
    'crash-point',
    { histories: 12, steps: 25 },
  ),
};

function histories(end: StepEnd, { histories: count, steps }: Extent): (context: LogStoreContext) => Promise<void> {
  return async (context) => {
    for (let position = 0; position < count; position += 1) {
      const seed = context.seed + position;
      await context.withNewContext((fresh) => runLogHistory(fresh, { seed, steps, end }));
    }
  };
}
