/** A child process that runs SQL on its own connection to a database. */

import type { TestContext } from 'node:test';
import { NodeProcess } from '../../../../test/support/node-process.ts';

export interface SqlResponse {
  /** The values of the first row. */
  readonly values: readonly unknown[];
  readonly error: string | null;
}

export class OtherProcess extends NodeProcess {
  /** The process is killed when the test ends. */
  constructor(t: TestContext, path: string) {
    super(t, [new URL('sql-process.ts', import.meta.url), path]);
  }

  /** Runs one statement. SQLite's errors are returned, not thrown. */
  async run(sql: string): Promise<SqlResponse> {
    this.send({ sql });
    return await this.nextMessage();
  }
}
