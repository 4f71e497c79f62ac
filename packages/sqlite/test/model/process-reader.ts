/** Starts and controls `reader-process.ts`. */
import { NodeProcess } from '../../../../test/support/node-process.ts';

export class ProcessReader {
  readonly #process = new NodeProcess(null, [new URL('reader-process.ts', import.meta.url)]);
  #reads = 0;

  /** Number of reads that the process reported in its last response. */
  get reads(): number {
    return this.#reads;
  }

  /**
   * Switches the process to `path`. Resolves once it has closed the previous file; rejects if one of its checks failed.
   */
  async read(path: string | null): Promise<void> {
    this.#process.send({ path });
    this.#reads = await this.#process.nextMessage<number>();
  }

  end(): void {
    this.#process.child.kill();
  }
}
