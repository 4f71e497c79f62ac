/**
 * A child process that runs a `FileLogStore` under conditions that must not affect the test process, such as a full
 * disk or missing permissions. `node log-process.ts '<task as JSON>'` prints its report as one line of JSON.
 */
import { rmSync, writeSync } from 'node:fs';
import { messagesOf } from '../../../../../testing/src/conformance/expect.ts';
import { sampleEntries } from '../../../../../testing/src/conformance/sample-entries.ts';
import { FileLogStore } from '../../../../src/adapters/storage/index.ts';
import type { Entry } from '../../../../src/core/entry.ts';
import { NO_LOG_ID } from '../../../../src/core/ids.ts';

export interface LogTask {
  /**
   * - `read`: open the log and read all entries.
   * - `fill`: append until an append fails; then remove `ballast`, reopen the log and read all entries.
   */
  readonly type: 'read' | 'fill';
  readonly directory: string;
  /** Drop root privileges first, because root ignores file permissions. */
  readonly isUnprivileged?: boolean;
  readonly ballast?: string;
}

export interface LogReport {
  /** The code of the error that ended the task, or `null` if it succeeded. */
  readonly code: string | null;
  readonly message: string;
  /** The number of entries whose append was acknowledged. */
  readonly acknowledged: number;
  /** The number of entries that were read back intact at the end. */
  readonly found: number;
  readonly unhandledRejections: number;
}

export const LOG_OPTIONS = { nodeId: 1, clusterName: 'faults', newInstanceId: 'a' } as const;

const BATCH = 20;
const PAYLOAD_BYTES = 2000;
const BATCHES_MAX = 1000;
const NOBODY = 65_534;

/** The entries `[fromIndex, toIndex)` that these tests write. */
export function faultEntries(fromIndex: number, toIndex: number): Entry[] {
  return sampleEntries(1, fromIndex, toIndex, PAYLOAD_BYTES);
}

/** Reads the entire log, checks each payload, and returns the number of entries. */
export async function readAndCompare(store: FileLogStore): Promise<number> {
  const entries: Entry[] = [];
  let read = await store.read(1, Number.MAX_SAFE_INTEGER, 100_000);
  while (read.length > 0) {
    entries.push(...read);
    read = await store.read(entries.length + 1, Number.MAX_SAFE_INTEGER, 100_000);
  }
  const written = faultEntries(1, entries.length + 1);
  const wrong = entries.findIndex(
    ({ payload }, position) => Buffer.compare(payload, written[position]?.payload ?? payload) !== 0,
  );
  if (wrong !== -1) {
    throw new Error(`entry ${wrong + 1} has the wrong payload`);
  }
  return entries.length;
}

class LogProcess {
  readonly #task: LogTask;
  #acknowledged = 0;
  #unhandledRejections = 0;

  constructor(task: LogTask) {
    this.#task = task;
    process.on('unhandledRejection', () => {
      this.#unhandledRejections += 1;
    });
  }

  async run(): Promise<void> {
    if (this.#task.isUnprivileged === true && process.getuid?.() === 0) {
      process.setgid?.(NOBODY);
      process.setuid?.(NOBODY);
    }
    const failure = await this.#attempt();
    const found = await this.#readAgain();
    // Unhandled rejections are reported in a later tick.
    await new Promise((resolve) => setImmediate(resolve));
    this.#report(failure, found);
  }

  async #attempt(): Promise<unknown> {
    const { type, directory } = this.#task;
    const store = new FileLogStore({ directory });
    try {
      const { lastLogId } = await store.open(LOG_OPTIONS);
      if (type === 'fill') {
        await this.#fill(store, lastLogId.index);
      }
      if (type === 'read') {
        await readAndCompare(store);
      }
      return null;
    } catch (error) {
      return error;
    } finally {
      await store.close();
    }
  }

  /** Keeps several appends in flight. None may be acknowledged after one has failed. */
  async #fill(store: FileLogStore, last: number): Promise<void> {
    let hasFailed = false;
    const appends: Promise<void>[] = [];
    for (let batch = 0; batch < BATCHES_MAX && !hasFailed; batch += 1) {
      const fromIndex = last + 1 + batch * BATCH;
      const append = store.append(faultEntries(fromIndex, fromIndex + BATCH)).then(
        () => {
          if (hasFailed) {
            throw new Error('acknowledged after a failure');
          }
          this.#acknowledged = fromIndex + BATCH - 1;
        },
        (error: unknown) => {
          hasFailed = true;
          throw error;
        },
      );
      append.catch(() => undefined);
      appends.push(append);
      if (batch % 3 === 2) {
        await new Promise((resolve) => setImmediate(resolve));
      }
    }
    await Promise.all(appends);
  }

  async #readAgain(): Promise<number> {
    const { directory, ballast } = this.#task;
    if (ballast !== undefined) {
      rmSync(ballast);
    }
    const store = new FileLogStore({ directory });
    try {
      const { lastPurged } = await store.open(LOG_OPTIONS);
      return lastPurged.index === NO_LOG_ID.index ? await readAndCompare(store) : 0;
    } catch {
      return 0;
    } finally {
      await store.close();
    }
  }

  #report(failure: unknown, found: number): void {
    const { code } = (failure ?? {}) as { readonly code?: string };
    const report: LogReport = {
      code: failure === null ? null : (code ?? 'none'),
      message: failure === null ? '' : messagesOf(failure),
      acknowledged: this.#acknowledged,
      found,
      unhandledRejections: this.#unhandledRejections,
    };
    writeSync(1, `${JSON.stringify(report)}\n`);
  }
}

const [, program, task] = process.argv;
// The cast is safe: only the tests start this program.
if (program === import.meta.filename) {
  await new LogProcess(JSON.parse(task ?? '') as LogTask).run();
}
