/** A node of the SQLite benchmarks. It runs the loads that its parent requests. */
import { type Database, type DatabaseOptions, openDatabase, sql } from 'zlayer-sqlite';
import { withStore } from '../../../packages/sqlite/test/backup/store-option.ts';
import { serveRpc } from '../../shared/rpc.ts';
import { type LoadOptions, type LoadResult, runLoad } from '../support/load.ts';

export type Operation = 'insert' | 'read';

export type SqliteMethods = {
  /** Node 1 responds once it is the leader. */
  readonly open: { readonly params: DatabaseOptions; readonly result: null };
} & Readonly<Record<Operation, { readonly params: LoadOptions; readonly result: LoadResult }>>;

const TEXT = 'x'.repeat(180);
let database: Database;
let count = 0;

const insert = (n: number) => database.run(sql`INSERT INTO t (v, n) VALUES (${TEXT + n}, ${(n * 7919) % 100_003})`);
const read = (n: number) => database.read((view) => view.get(sql`SELECT * FROM t WHERE id = ${1 + (n % 1000)}`));

serveRpc<SqliteMethods>({
  async open({ remote, ...options }) {
    database = await openDatabase({
      ...(await withStore(options)),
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
  insert: (load) => runLoad(() => insert(++count), load),
  read: (load) => runLoad(() => read(++count), load),
});
