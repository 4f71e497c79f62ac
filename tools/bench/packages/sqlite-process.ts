/** A node of the SQLite benchmarks. It runs the loads that its parent requests. */
import { type Database, type DatabaseOptions, openDatabase, sql } from 'zlayer-sqlite';
import { serveRpc } from '../../shared/rpc.ts';
import { runSchedule, type Schedule, type TimedCall } from '../support/fixed-rate.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';
import { type Operation, rowId, rowValues } from './sqlite-table.ts';

export type SqliteMethods = {
  /** Node 1 responds once it is the leader. */
  readonly open: { readonly params: DatabaseOptions; readonly result: null };
  readonly schedule: {
    readonly params: { readonly operation: Operation; readonly schedule: Schedule };
    readonly result: readonly TimedCall[];
  };
} & Readonly<Record<Operation | 'lease-read', { readonly params: LoadOptions; readonly result: LoadResult }>>;

let database: Database;
let count = 0;

function insertion(number: number) {
  const [v, n] = rowValues(number);
  return sql`INSERT INTO t (v, n) VALUES (${v}, ${n})`;
}

const selection = (number: number) => sql`SELECT * FROM t WHERE id = ${rowId(number)}`;
const insert = (number: number) => database.run(insertion(number));
const read = (number: number) => database.read((view) => view.get(selection(number)));
const readByLease = (number: number) => database.read((view) => view.get(selection(number)), { consistency: 'lease' });
const transact = (number: number) =>
  database.transaction((transaction) => {
    const { n = 0 } = transaction.get<{ n: number }>(selection(number)) ?? {};
    transaction.run(sql`UPDATE t SET n = ${n + 1} WHERE id = ${rowId(number)}`);
    transaction.run(insertion(number));
  });

serveRpc<SqliteMethods>({
  async open({ remote, ...options }) {
    database = await openDatabase({
      ...options,
      // Without this limit, the node needs no compiled extension.
      ...(remote && { remote: { ...remote, statementLimitMs: Number.POSITIVE_INFINITY } }),
      logger: { debug() {}, info() {}, warn() {}, error: console.error },
      migrations: { '001': 'CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT, n INT); CREATE INDEX tn ON t (n)' },
    });
    if (options.id === 1 && database.node.metrics().state !== 'leader') {
      await database.node.transferLeadership(1);
    }
    return null;
  },
  schedule({ operation, schedule }) {
    const call = { insert, read, transaction: transact }[operation];
    return runSchedule(() => call(++count), schedule);
  },
  insert: (load) => runLoad(() => insert(++count), load),
  read: (load) => runLoad(() => read(++count), load),
  'lease-read': (load) => runLoad(() => readByLease(++count), load),
  transaction: (load) => runLoad(() => transact(++count), load),
});
