/** Starts `reader-process.ts` and tells it what to read. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';

export class ProcessReader {
  readonly #process: ChildProcess;
  readonly #end: Promise<never>;
  #reads = 0;

  constructor() {
    this.#process = fork(new URL('reader-process.ts', import.meta.url));
    this.#end = once(this.#process, 'exit').then(() => {
      throw new Error('the process that reads has found a mistake: see above');
    });
    // Heard of by the next `read`, or not at all if there is none.
    this.#end.catch(() => undefined);
  }

  /** How often the process had read when it was last told something. */
  get reads(): number {
    return this.#reads;
  }

  /** Resolves once the process has closed what it read before; rejects if it has found a mistake. */
  async read(path: string | null): Promise<void> {
    const response = once(this.#process, 'message');
    this.#process.send({ path });
    const [reads] = await Promise.race([response, this.#end]);
    this.#reads = Number(reads);
  }

  end(): void {
    this.#process.disconnect();
  }
}
