/** Starts and controls `reader-process.ts`. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';

export class ProcessReader {
  readonly #process: ChildProcess;
  readonly #end: Promise<never>;
  #reads = 0;

  constructor() {
    this.#process = fork(new URL('reader-process.ts', import.meta.url));
    this.#end = once(this.#process, 'exit').then(() => {
      throw new Error('a check in the reader process failed: see its output above');
    });
    // The next `read`, if there is one, reports the failure.
    this.#end.catch(() => undefined);
  }

  /** Number of reads that the process reported in its last response. */
  get reads(): number {
    return this.#reads;
  }

  /**
   * Switches the process to `path`. Resolves once it has closed the previous file; rejects if one of its checks failed.
   */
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
