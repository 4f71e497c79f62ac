/** Runs `npm run chaos` as a child process, for tests. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { SOURCE_FLAGS } from '../../shared/source-flags.ts';

export class ChaosCommand {
  readonly process: ChildProcess;
  readonly #lines: string[] = [];
  readonly #ended: Promise<readonly unknown[]>;
  #output = '';
  readonly #reader: AsyncIterator<string>;

  constructor(options: readonly string[]) {
    this.process = spawn(process.execPath, [...SOURCE_FLAGS, 'tools/chaos/main.ts', ...options], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const { stdout, stderr } = this.process;
    if (stdout === null || stderr === null) {
      throw new TypeError('expected stdout and stderr to be pipes');
    }
    stdout.on('data', (bytes) => {
      this.#output += bytes.toString();
    });
    this.#reader = createInterface({ input: stderr })[Symbol.asyncIterator]();
    this.#ended = once(this.process, 'close');
  }

  get pid(): number {
    return this.process.pid ?? 0;
  }

  /** The stderr lines read so far. */
  get stderr(): string {
    return this.#lines.join('\n');
  }

  get output(): string {
    return this.#output;
  }

  /** Resolves when the process prints a line to stderr that contains this text. */
  async waitForLine(text: string): Promise<void> {
    for (;;) {
      const { done, value } = await this.#reader.next();
      if (done === true) {
        throw new Error(`the process exited before it printed '${text}':\n${this.stderr}`);
      }
      this.#lines.push(value);
      if (value.includes(text)) {
        return;
      }
    }
  }

  /** Resolves with the exit code, or with `null` if the process was killed by a signal. */
  async ends(): Promise<number | null> {
    for (let line = await this.#reader.next(); line.done !== true; line = await this.#reader.next()) {
      this.#lines.push(line.value);
    }
    await this.#ended;
    return this.process.exitCode;
  }
}

/** Calls `run` with a temporary report directory. */
export async function withReports(run: (directory: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-reports-'));
  try {
    await run(directory);
  } finally {
    await rm(directory, { recursive: true });
  }
}
