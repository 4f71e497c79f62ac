/** Test databases, which are closed and removed when the test ends. */
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Logger } from 'zlayer-consensus';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import type { Database } from '../../src/database/database.ts';
import type { NodeThread } from '../../src/node/thread/start-node.ts';
import { type DatabaseOptions, openDatabase, openDatabaseOn } from '../../src/open-database.ts';

export const CONFIG: Readonly<Record<keyof typeof REAL_TIME_CONFIG, number>> = {
  ...REAL_TIME_CONFIG,
  heartbeatIntervalMs: 100,
};

export const SILENT: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
};

export interface TestOptions extends Partial<DatabaseOptions> {
  readonly thread?: NodeThread;
}

/** Runs the node on the test's thread, which saves the time to start a worker. */
export const IN_THIS_THREAD: TestOptions = { thread: 'application' };

/** Opens node 1, 2, ... of one cluster. */
export interface OpenNode {
  (id: number, options?: TestOptions): Promise<Database>;
  readonly directoryOf: (id: number) => string;
}

/** Its nodes have `localReads`, so that a test can look at one node's file. */
export async function newCluster(t: TestContext, nodeCount: number, common: TestOptions = {}): Promise<OpenNode> {
  const root = temporaryDirectory();
  const databases: Database[] = [];
  t.after(() => Promise.all(databases.map((database) => database.close())));
  const peers = await freeAddresses(nodeCount);
  const directoryOf = (id: number): string => join(root, `${id}`);
  const open = async (id: number, options: TestOptions = {}): Promise<Database> => {
    const own = { id, address: peers[id - 1] ?? '', peers, directory: directoryOf(id), localReads: true };
    // If one node fails to open, the signal ends the others' wait for a quorum.
    const { thread, ...all } = { ...own, config: CONFIG, logger: SILENT, signal: t.signal, ...common, ...options };
    const database = await (thread === undefined ? openDatabase(all) : openDatabaseOn(thread, all));
    databases.push(database);
    return database;
  };
  return Object.assign(open, { directoryOf });
}

/** A cluster of one, with a table `item (id, text)`. */
export async function openAlone(t: TestContext, options: TestOptions = {}): Promise<Database> {
  const open = await newCluster(t, 1, IN_THIS_THREAD);
  return await open(1, { migrations: { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' }, ...options });
}
