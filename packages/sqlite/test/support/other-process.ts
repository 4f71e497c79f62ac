/** A child process that runs SQL on its own connection to a database. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import type { TestContext } from 'node:test';

export interface SqlResponse {
  /** The values of the first row. */
  readonly values: readonly unknown[];
  readonly error: string | null;
}

export class OtherProcess {
  readonly #process: ChildProcess;

  /** The process is stopped when the test ends. */
  constructor(t: TestContext, path: string) {
    this.#process = fork(new URL('sql-process.ts', import.meta.url), [path]);
    t.after(() => this.end());
  }

  async end(): Promise<void> {
    if (!this.#process.connected) {
      return;
    }
    const end = once(this.#process, 'exit');
    this.#process.disconnect();
    await end;
  }

  /** Runs one statement. SQLite's errors are returned, not thrown. */
  async run(sql: string): Promise<SqlResponse> {
    const response = once(this.#process, 'message');
    this.#process.send({ sql });
    return (await response)[0];
  }
}
