/** An otherwise idle application whose node fails. It prints the error code that it observes. */
import { mock } from 'node:test';
import type { Worker } from 'node:worker_threads';
import { openDatabase } from '../../src/open-database.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../../src/sql/sql.ts';

const [options = '', what, then] = process.argv.slice(2);
const thread = new Promise<Worker>((resolve) => process.once('worker', resolve));
const fail = (): never => {
  throw new Error('a bug');
};
const logger = { debug: fail, info: fail, warn: fail, error: fail };
const database = await openDatabase({ ...JSON.parse(options), ...(what === 'logger' && { logger }) });
if (what === 'node') {
  mock.method(SqliteStateMachine.prototype, 'applyInTurns', fail);
} else if (what === 'thread') {
  // An invalid `ThreadRpc` message crashes the worker.
  (await thread).postMessage(null);
}
await database.run(sql`CREATE TABLE item (text)`).catch(() => undefined);
if (then === 'close') {
  await database.close();
} else if (then === 'read') {
  process.once('beforeExit', () => database.read(() => undefined).catch(({ code }) => console.log(code)));
} else if (then === 'metrics') {
  console.log(database.node.metrics().stopped?.code);
}
