/** Runs all examples in three processes and collects their output. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';

const PROGRAM = fileURLToPath(new URL('./examples-process.ts', import.meta.url));

interface RunningExamples {
  readonly examples: NodeProcess;
  /** The output since the process was last started. */
  readonly lines: string[];
}

export class ExamplesCluster {
  readonly #directory = mkdtempSync(join(tmpdir(), 'zlayer-examples-'));
  readonly #addresses: readonly string[];
  readonly #running = new Map<number, RunningExamples>();
  /** The output of all processes, including killed ones. */
  readonly lines: string[] = [];
  #onLine: () => void = () => undefined;

  private constructor(addresses: readonly string[]) {
    this.#addresses = addresses;
  }

  static async start(): Promise<ExamplesCluster> {
    const cluster = new ExamplesCluster(await freeAddresses(3));
    for (const id of [1, 2, 3]) {
      cluster.start(id);
    }
    return cluster;
  }

  start(id: number): void {
    const examples = new NodeProcess(null, [PROGRAM, `${id}`, ...this.#addresses], { cwd: this.#directory });
    const lines: string[] = [];
    this.#running.set(id, { examples, lines });
    // The election example exits when it loses leadership and expects a supervisor to restart it.
    examples.child.once('exit', () => this.#running.get(id)?.examples === examples && this.start(id));
    createInterface({ input: examples.child.stdout }).on('line', (line) => {
      lines.push(line);
      this.lines.push(line);
      this.#onLine();
    });
  }

  async kill(id: number): Promise<void> {
    const examples = this.#running.get(id)?.examples;
    this.#running.delete(id);
    await examples?.kill();
  }

  async end(): Promise<void> {
    await Promise.all([...this.#running.keys()].map((id) => this.kill(id)));
    rmSync(this.#directory, { recursive: true });
  }

  /** Resolves with a node that has printed a matching line since it was last started. */
  async whenAnyPrints(pattern: RegExp): Promise<number> {
    const find = () => [...this.#running].find(([, { lines }]) => lines.some((line) => pattern.test(line)));
    return (await this.#until(find))[0];
  }

  /** Resolves when every running node has printed a matching line. */
  async whenAllPrint(pattern: RegExp): Promise<void> {
    await this.#whenAll((lines) => lines.some((line) => pattern.test(line)));
  }

  /** Resolves when `line` is the last line matching `kind` on every running node. */
  async whenAllShow(line: string, kind: RegExp): Promise<void> {
    await this.#whenAll((lines) => lines.findLast((each) => kind.test(each)) === line);
  }

  async #whenAll(holds: (lines: readonly string[]) => boolean): Promise<void> {
    await this.#until(() => [...this.#running.values()].every(({ lines }) => holds(lines)) || undefined);
  }

  async #until<T>(find: () => T | undefined): Promise<T> {
    for (;;) {
      const found = find();
      if (found !== undefined) {
        return found;
      }
      await new Promise<void>((resolve) => {
        this.#onLine = resolve;
      });
    }
  }
}
