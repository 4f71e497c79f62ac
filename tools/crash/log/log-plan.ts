/** The writes of the log workload. The killed process and the checker both derive them from the seed. */
import { lastIndexOf, normalEntry } from '../../../packages/consensus/src/core/entry.ts';
import { logId } from '../../../packages/consensus/src/core/ids.ts';
import { sampleBytes } from '../../../packages/testing/src/conformance/expect.ts';
import type { LogModel, LogWrite } from '../../../packages/testing/src/conformance/log-store/log-model.ts';
import { LogWriteGenerator } from '../../../packages/testing/src/conformance/log-store/log-write-generator.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

type MakeWrite = (model: LogModel) => LogWrite;

const BURST_APPENDS = 400;

/** The one write that need not be durable when its promise resolves. */
export const LAZY_WRITE: LogWrite['type'] = 'save-committed';

/** Generates random writes, mixed with very large appends, bursts of small appends, and purges of most of the log. */
export class LogPlan {
  readonly #random: SeededRandom;
  readonly #generator: LogWriteGenerator;
  readonly #queue: MakeWrite[] = [];
  #payloadCount = 0;

  constructor(seed: number) {
    this.#random = new SeededRandom(seed);
    this.#generator = new LogWriteGenerator(this.#random);
  }

  /** True if the caller should issue the next write without waiting. */
  get isInBurst(): boolean {
    return this.#queue.length > 0;
  }

  next(model: LogModel): LogWrite {
    if (this.#queue.length === 0) {
      this.#refill();
    }
    return (this.#queue.shift() ?? ((last) => this.#generator.next(last)))(model);
  }

  #refill(): void {
    const random = this.#random;
    const type = random.weighted({ plain: 60, 'big-append': 2, 'big-purge': 3, burst: 1 });
    if (type === 'big-append') {
      this.#queue.push((model) => this.#append(model, random.integer(100, 300), 4000));
    }
    if (type === 'big-purge') {
      this.#queue.push((model) => this.#purge(model));
    }
    if (type === 'burst') {
      for (let count = 0; count < BURST_APPENDS; count += 1) {
        this.#queue.push((model) => this.#append(model, 1, 50));
      }
      this.#queue.push((model) => this.#purge(model));
    }
  }

  #append({ lastLogId, hardState }: LogModel, count: number, payloadBytes: number): LogWrite {
    const term = Math.max(lastLogId.term, hardState.term, 1);
    const requests = this.#random.pick([1, 1, 2, 64]);
    const entries = Array.from({ length: count }, (_, offset) => {
      this.#payloadCount += 1;
      const payload = sampleBytes(payloadBytes, this.#payloadCount);
      const id = logId(term, lastLogId.index + 1 + offset * requests);
      return normalEntry(id, 1_600_000_000_000 + this.#payloadCount, payload, requests);
    });
    return { type: 'append', entries };
  }

  #purge({ lastLogId, lastPurged, entries }: LogModel): LogWrite {
    const index = this.#random.integer(lastLogId.index - 3, lastLogId.index);
    const entry = entries.find((each) => each.logId.index <= index && index <= lastIndexOf(each));
    const upTo = entry === undefined ? lastPurged : logId(entry.logId.term, index);
    return { type: 'purge', upTo };
  }
}
