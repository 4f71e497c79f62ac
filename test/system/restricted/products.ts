/** Starts one node of each product, and lists the calls with which restricted.slow.test.ts exercises it. */
import { randomUUID } from 'node:crypto';
import { type ConsensusNode, type Logger, startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { type BackedUpNode, backUpNode } from 'zlayer-consensus/offline';
import type { StateTransaction } from 'zlayer-consensus-lmdb';
import type { Coordination } from 'zlayer-coordination';
import type { Database, View } from 'zlayer-sqlite';

export type Product = 'memory' | 'lmdb' | 'sqlite' | 'tenants' | 'coordination' | 'etcd' | 'groups';

export interface Settings {
  readonly product: Product;
  readonly id: number;
  readonly address: string;
  readonly peers: readonly string[];
  readonly directory: string;
  readonly tokenFile: string;
  /** For `sqlite`: the options `backup.store` and `from`. */
  readonly store?: string;
  readonly from?: string;
  /** For `tenants`: if true, the host creates no database, so that all can be restored. */
  readonly isRestoring?: boolean;
  /** For `etcd`: where it serves its clients. */
  readonly clientAddress: string;
}

export interface RunningNode {
  /** For groups and tenants, this is the node of the catalogue. */
  readonly node: {
    health(): { readonly ready: boolean } | Promise<{ readonly ready: boolean }>;
    transferLeadership(nodeId: number): Promise<unknown>;
    readonly nodeId: number;
  };
  /** Stores the ID of a write, so that `list` also shows a write that was applied twice. */
  write(id: number): Promise<unknown>;
  list(): Promise<readonly number[]>;
  backUp(path: string): Promise<unknown>;
  /** Further calls by name. They can be repeated, and each makes the node open files. */
  readonly calls: Readonly<Record<string, () => Promise<unknown>>>;
  stop(): Promise<unknown>;
}

const print = (_fields: object, message: string): void => console.log(`${new Date().toISOString()} ${message}`);
const logger: Logger = { debug() {}, info: print, warn: print, error: print };

/** Nodes build snapshots all the time. The timeouts are long enough for a busy machine. */
const config = {
  snapshotLogsSinceLast: 20,
  maxInSnapshotLogToKeep: 10,
  heartbeatIntervalMs: 300,
  electionTimeoutMinMs: 2000,
  electionTimeoutMaxMs: 3000,
  proposeTimeoutMs: 30_000,
};
const LIMIT = { timeoutMs: 30_000 };
const HIBERNATE_AFTER_MS = 1000;
const FILLER = 'x'.repeat(500_000);

function optionsOf({ id, address, peers, directory, tokenFile }: Settings) {
  return { id, address, peers, directory, authToken: { file: tokenFile }, logger, config };
}

function backUp(node: BackedUpNode, directory: string, file = `${directory}-${randomUUID()}`): Promise<unknown> {
  return backUpNode(node, { file });
}

function memoryApp() {
  const { command, query, define } = appBuilder(() => ({ ids: [] as number[], filler: '' }));
  const add = command({ run: (state, id: number) => state.ids.push(id) });
  const fill = command({ run: (state, filler: string) => void Object.assign(state, { filler }) });
  return define({ commands: { add, fill }, queries: { list: query({ run: (state) => state.ids }) } });
}

function lmdbDefinition() {
  const { command, query, define } = appBuilder<StateTransaction>();
  const add = command({ run: (rows, id: number, { logId }) => rows.table<number, number>('ids').put(logId.index, id) });
  const fill = command({ run: (rows, filler: string) => rows.table<number, string>('filler').put(0, filler) });
  const list = query({ run: (rows) => Array.from(rows.table<number, number>('ids').range(), ([, id]) => id) });
  return define({ commands: { add, fill }, queries: { list } });
}

async function startMemory(settings: Settings): Promise<RunningNode> {
  const node = await startNode({ ...optionsOf(settings), app: memoryApp() });
  return {
    node,
    write: (id) => node.commands.add(id),
    list: () => node.queries.list(),
    backUp: (file) => backUp(node, settings.directory, file),
    calls: { largeWrite: () => node.commands.fill(FILLER), backUp: () => backUp(node, settings.directory) },
    stop: () => node.shutdown(),
  };
}

async function startLmdb(settings: Settings): Promise<RunningNode> {
  const { lmdbApp } = await import('zlayer-consensus-lmdb');
  const app = lmdbApp(lmdbDefinition(), { directory: `${settings.directory}/state` });
  const node = await startNode({ ...optionsOf(settings), app });
  return {
    node,
    write: (id) => node.commands.add(id),
    list: () => node.queries.list(),
    backUp: (file) => backUp(node, settings.directory, file),
    calls: { largeWrite: () => node.commands.fill(FILLER), backUp: () => backUp(node, settings.directory) },
    stop: () => node.shutdown(),
  };
}

function keysNode(keys: Coordination, { directory }: Settings): Omit<RunningNode, 'stop'> {
  // The version of a key counts its writes.
  const idsOf = ({ key, version }: { readonly key: string; readonly version: number }): readonly number[] =>
    Array.from({ length: version }, () => Number(key.slice('id/'.length)));
  // Safe: coordination runs a `ConsensusNode` on this thread.
  const node = keys.node as ConsensusNode<unknown, unknown>;
  return {
    node,
    write: (id) => keys.put(`id/${id}`, ''),
    list: async () => (await keys.list('id/')).flatMap(idsOf),
    backUp: (file) => backUp(node, directory, file),
    calls: { largeWrite: () => keys.put('filler', FILLER), backUp: () => backUp(node, directory) },
  };
}

async function startKeys(settings: Settings): Promise<RunningNode> {
  const { startCoordination } = await import('zlayer-coordination');
  const keys = await startCoordination(optionsOf(settings));
  return { ...keysNode(keys, settings), stop: () => keys.shutdown() };
}

/** The test makes further calls at the client port. A client in this process would be restricted too. */
async function startEtcdMember(settings: Settings): Promise<RunningNode> {
  const { startEtcd } = await import('zlayer-etcd');
  const etcd = await startEtcd({
    name: `member-${settings.id}`,
    dataDir: settings.directory,
    initialCluster: Object.fromEntries(settings.peers.map((peer, at) => [`member-${at + 1}`, `http://${peer}`])),
    heartbeatIntervalMs: config.heartbeatIntervalMs,
    electionTimeoutMs: config.electionTimeoutMinMs,
    listenClientUrls: [`http://${settings.clientAddress}`],
    logger,
  });
  return { ...keysNode(etcd.keys, settings), stop: () => etcd.shutdown() };
}

const rowsOf = (count: number): string =>
  `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count})`;

const MIGRATIONS = {
  '001-tables': 'CREATE TABLE write (id INTEGER); CREATE TABLE rewritten (bytes BLOB); CREATE TABLE grown (bytes BLOB)',
};

type Sql = Pick<Database, 'exec' | 'read' | 'transactionAsync' | 'backup'>;

function listIds(database: Sql): Promise<readonly number[]> {
  const ids = (view: View) => view.prepare('SELECT id FROM write').all();
  return database.read((view) => ids(view).map((row) => Number(row['id'])), LIMIT);
}

function sqlCalls(open: () => Promise<Sql>, { directory }: Settings): RunningNode['calls'] {
  const exec = (script: string) => async () => (await open()).exec(script, LIMIT);
  return {
    // New pages need no temporary file. They fit in one log entry, and soon make a checkpoint due.
    grow: exec(`${rowsOf(150)} INSERT INTO grown SELECT randomblob(4000) FROM n`),
    // 4 MB, which need a journal for the old pages, and several log entries.
    rewrite: exec(`${rowsOf(1000)} INSERT OR REPLACE INTO rewritten (rowid, bytes) SELECT i, randomblob(4000) FROM n`),
    sort: async () =>
      (await open()).read((view) =>
        view.prepare(`${rowsOf(5000)} SELECT count(DISTINCT randomblob(900)) FROM n`).get(),
      ),
    readOnly: async () =>
      (await open()).transactionAsync(async (view) => view.prepare('SELECT count(*) FROM write').get(), {
        readOnly: true,
        ...LIMIT,
      }),
    copy: async () => (await open()).backup(`${directory}-copy.db`),
  };
}

async function startSqlite(settings: Settings): Promise<RunningNode> {
  const { openDatabase } = await import('zlayer-sqlite');
  const { store, from } = settings;
  const sources = { ...(store !== undefined && { backup: { store } }), ...(from !== undefined && { from }) };
  const database = await openDatabase({ ...optionsOf(settings), migrations: MIGRATIONS, ...sources });
  return {
    node: database.node,
    write: (id) => database.exec(`INSERT INTO write VALUES (${id})`, LIMIT),
    list: () => listIds(database),
    backUp: (file) => database.backup(file),
    calls: sqlCalls(async () => database, settings),
    stop: () => database.close(),
  };
}

function hostOptionsOf(settings: Settings) {
  return { ...optionsOf(settings), replicationFactor: settings.peers.length, hibernateAfterMs: HIBERNATE_AFTER_MS };
}

async function backUpHost({ address, tokenFile }: Settings, directory: string): Promise<void> {
  const { GroupClient } = await import('zlayer-groups');
  const client = new GroupClient({ endpoints: [address], authToken: { file: tokenFile } });
  await client.backup({ directory }).finally(() => client.close());
}

/** Returns other keys in turn, so that groups are created, hibernate and wake. */
function rotatingKeys(): () => string {
  let count = 0;
  return () => {
    count += 1;
    return `other-${count % 6}`;
  };
}

async function startGroups(settings: Settings): Promise<RunningNode> {
  const { startHost } = await import('zlayer-groups');
  const host = await startHost({ ...hostOptionsOf(settings), kinds: { ids: memoryApp() } });
  const group = host.group('ids', 'main');
  const nextKey = rotatingKeys();
  return {
    node: host.node,
    write: (id) => group.commands.add(id),
    list: () => group.queries.list(),
    backUp: (directory) => backUpHost(settings, directory),
    calls: {
      largeWrite: () => group.commands.fill(FILLER),
      wake: () => host.group('ids', nextKey()).commands.add(0),
      status: () => host.status(),
    },
    stop: () => host.shutdown(),
  };
}

async function startTenants(settings: Settings): Promise<RunningNode> {
  const { startHost } = await import('zlayer-groups');
  const { sqliteKind } = await import('zlayer-sqlite/groups');
  const shop = sqliteKind({ migrations: MIGRATIONS, localReads: true });
  const host = await startHost({ ...hostOptionsOf(settings), kinds: { shop } });
  const open = (key = 'main') => host.open('shop', key, LIMIT);
  const idle = settings.isRestoring === true ? null : await open('idle');
  const nextKey = rotatingKeys();
  return {
    node: host.node,
    write: async (id) => (await open()).exec(`INSERT INTO write VALUES (${id})`, LIMIT),
    list: async () => listIds(await open()),
    backUp: (directory) => backUpHost(settings, directory),
    calls: {
      ...sqlCalls(open, settings),
      wake: async () => (await open(nextKey())).exec('INSERT INTO write VALUES (0)', LIMIT),
      readHibernated: async () => idle?.prepare('SELECT count(*) FROM write').get(),
    },
    stop: () => host.shutdown(),
  };
}

export const STARTERS: Readonly<Record<Product, (settings: Settings) => Promise<RunningNode>>> = {
  memory: startMemory,
  lmdb: startLmdb,
  sqlite: startSqlite,
  tenants: startTenants,
  coordination: startKeys,
  etcd: startEtcdMember,
  groups: startGroups,
};
