/** Statements per second over Hrana, on the leader of three processes: `npm run bench -- sqlite-remote`. */
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { program } from 'commander';
import { nowMs } from '../../../packages/sqlite/src/system/pause.ts';
import { Processes } from '../../../packages/sqlite/test/remote/processes.ts';
import { decimal } from '../../shared/command.ts';

const WARM_UP_MS = 500;
const BATCH_SIZE = 128;
const SCHEMA = 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT, n INT); CREATE INDEX tn ON t (n)';

const { seconds } = program
  .description('Benchmarks inserts of 200 bytes and linearizable reads over Hrana.')
  .option('--seconds <n>', 'duration of each load', decimal({ min: 0.01 }), 1)
  .parse()
  .opts<{ seconds: number }>();
const agent = new Agent({ keepAlive: true });
let count = 0;

const integer = (value: number): object => ({ type: 'integer', value: `${value}` });
const execute = (sql: string, ...args: object[]): object => ({ type: 'execute', stmt: { sql, args } });
function insert(): object {
  count += 1;
  const value = { type: 'text', value: 'x'.repeat(180) + count };
  return execute('INSERT INTO t (v, n) VALUES (?, ?)', value, integer((count * 7919) % 100_003));
}

const LOADS = [
  { name: 'insert', statements: 1, levels: [1, 64], next: () => [insert()] },
  {
    name: 'read',
    statements: 1,
    levels: [1, 64],
    next: () => [execute('SELECT * FROM t WHERE id = ?', integer(1 + (++count % 1000)))],
  },
  {
    name: `${BATCH_SIZE} inserts per transaction`,
    statements: BATCH_SIZE,
    levels: [1],
    next: () => [execute('BEGIN'), ...Array.from({ length: BATCH_SIZE }, insert), execute('COMMIT')],
  },
];

/** Returns requests per second. It uses `node:http`, because `fetch` would take more CPU time than the server. */
async function measure(url: string, next: () => object[], inFlight: number, durationMs: number): Promise<number> {
  const startMs = nowMs();
  let done = 0;
  const work = async (): Promise<void> => {
    for (; nowMs() - startMs < durationMs; done += 1) {
      const sent = request(`${url}/v2/pipeline`, { method: 'POST', agent });
      const [response] = await once(sent.end(JSON.stringify({ requests: [...next(), { type: 'close' }] })), 'response');
      const body = await text(response);
      if (response.statusCode !== 200 || body.includes('"type":"error"')) {
        throw new Error(body);
      }
    }
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  return (1000 * done) / (nowMs() - startMs);
}

await Processes.with({ migrations: { '001': SCHEMA } }, async (processes) => {
  const url = processes.urlOf((await processes.findLeader()) ?? 1);
  for (const { name, statements, levels, next } of LOADS) {
    for (const inFlight of levels) {
      await measure(url, next, inFlight, WARM_UP_MS);
      const rate = await measure(url, next, inFlight, 1000 * seconds);
      console.log(`${name}, ${inFlight} in flight: ${Math.round(statements * rate)} statements/s`);
    }
  }
});
