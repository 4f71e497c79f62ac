/** Another process with a connection of its own to a database, which runs what a test tells it. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import type { TestContext } from 'node:test';

export interface SqlResponse {
  /** Of the first row, as an array. */
  readonly values: readonly unknown[];
  readonly error: string | null;
}

export class OtherProcess {
  readonly #process: ChildProcess;

  /** Ends with the test at the latest. */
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

  /** Runs one statement; resolves also when SQLite refuses it. */
  async run(sql: string): Promise<SqlResponse> {
    const response = once(this.#process, 'message');
    this.#process.send({ sql });
    return (await response)[0];
  }
}
