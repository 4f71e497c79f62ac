/** Test databases, which are closed and removed when the test ends. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Logger } from 'zlayer-consensus';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import type { Database } from '../../src/database/database.ts';
import { type DatabaseOptions, openDatabase } from '../../src/open-database.ts';

/** Long enough for a busy machine. */
export const CONFIG = { electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 2000, heartbeatIntervalMs: 100 };

export const SILENT: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
};

/** A function among the options makes the node run on the test's thread, which saves the time to start a worker. */
export const IN_THIS_THREAD: Partial<DatabaseOptions> = { authToken: () => 'known-to-all-nodes-of-the-test' };

/** Opens node 1, 2, ... of one cluster. */
export interface OpenNode {
  (id: number, options?: Partial<DatabaseOptions>): Promise<Database>;
  readonly directoryOf: (id: number) => string;
}

export async function newCluster(
  t: TestContext,
  nodeCount: number,
  common: Partial<DatabaseOptions> = {},
): Promise<OpenNode> {
  const root = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-'));
  const databases: Database[] = [];
  t.after(async () => {
    await Promise.all(databases.map((database) => database.close()));
    rmSync(root, { recursive: true });
  });
  const peers = await freeAddresses(nodeCount);
  const directoryOf = (id: number): string => join(root, `${id}`);
  const open = async (id: number, options: Partial<DatabaseOptions> = {}): Promise<Database> => {
    const own = { id, address: peers[id - 1] ?? '', peers, directory: directoryOf(id) };
    const database = await openDatabase({ ...own, config: CONFIG, logger: SILENT, ...common, ...options });
    databases.push(database);
    return database;
  };
  return Object.assign(open, { directoryOf });
}

/** A cluster of one, with a table `item (id, text)`. */
export async function openAlone(t: TestContext, options: Partial<DatabaseOptions> = {}): Promise<Database> {
  const open = await newCluster(t, 1, IN_THIS_THREAD);
  return await open(1, { migrations: { '001': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT)' }, ...options });
}
