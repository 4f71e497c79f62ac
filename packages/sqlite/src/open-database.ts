/** The usual node with a SQLite database as its state, in one call. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { type CommonNodeOptions, ConsensusError, consoleLogger, DEFAULT_CONFIG } from 'zlayer-consensus';
import { Database } from './database/database.ts';
import { type Migrations, migrate, readMigrations, START_TIMEOUT_MS } from './database/migrations.ts';
import { importDatabase } from './import/import-database.ts';
import { checkFinished, checkRestored, RESTORED_NAME } from './import/restored-file.ts';
import { SqliteStateMachine } from './state-machine/sqlite-state-machine.ts';
import type { DatabaseNode } from './thread/database-node.ts';
import { startDatabaseNode } from './thread/start-node.ts';

export interface DatabaseOptions extends CommonNodeOptions {
  /** Where this node alone keeps its data: the log, and the database as file `db`. */
  readonly directory: string;
  /**
   * An existing database of SQLite with which the cluster begins, before the migrations. It may be in use, but what is
   * written to it later is not there. Give it on all nodes: those that don't have the file wait for one that has. Once the
   * cluster has tables it is ignored.
   */
  readonly from?: string | undefined;
  /** Run once in the cluster, before the call resolves. A text names a directory for `readMigrations`. */
  readonly migrations?: Migrations | string | undefined;
  /** How many of the newest transactions with an `id` the cluster remembers, to do each once. Default: 100,000. */
  readonly rememberedMax?: number | undefined;
}

/**
 * As `startNode` of zlayer-consensus, which see: the same program on every node, at every start. Resolves when the database
 * takes reads and writes.
 *
 * ```ts
 * const database = await openDatabase({
 *   id: 1,
 *   address: '10.0.0.1:9000',
 *   peers: ['10.0.0.1:9000', '10.0.0.2:9000', '10.0.0.3:9000'],
 *   directory: '/var/lib/shop',
 *   authToken: process.env['CLUSTER_TOKEN'] ?? '',
 *   migrations: { '001-items': 'CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT NOT NULL)' },
 * });
 * await database.run(sql`INSERT INTO item (text) VALUES (${'a'})`);
 * const items = database.all<{ id: number; text: string }>(sql`SELECT * FROM item`);
 * ```
 *
 * @throws what `startNode` throws; ReplicaFileError when the database file can't be used; what a migration fails with
 */
export async function openDatabase(options: DatabaseOptions): Promise<Database> {
  const { from, migrations: given = {}, rememberedMax = 100_000, ...nodeOptions } = options;
  const { directory, config, signal, logger = consoleLogger } = options;
  if (typeof directory !== 'string' || directory === '') {
    throw new TypeError('openDatabase needs a directory');
  }
  if (!Number.isSafeInteger(rememberedMax) || rememberedMax < 1) {
    throw new RangeError('rememberedMax must be positive');
  }
  const migrations = typeof given === 'string' ? readMigrations(given) : given;
  checkFinished(directory);
  const state = new SqliteStateMachine(join(directory, 'db'));
  const node = await startDatabaseNode(nodeOptions, state);
  state.connect(node);
  try {
    await confirmFile(node, state, signal);
    const restored = join(directory, RESTORED_NAME);
    const source = existsSync(restored) ? restored : from;
    if (source !== undefined) {
      await importDatabase(node, state, { source, copy: join(directory, 'db-import'), signal, logger });
    }
    if (source === restored) {
      checkRestored(restored, state.view);
      rmSync(restored);
    }
    await migrate(node, state, { migrations, signal });
  } catch (error) {
    await node.shutdown();
    throw error;
  }
  const timeoutMs = config?.proposeTimeoutMs ?? DEFAULT_CONFIG.proposeTimeoutMs;
  return new Database(node, state, { timeoutMs, rememberedMax });
}

/** A crash may have left a group that the log never got. Nobody must read that: an empty group brings it to light. */
async function confirmFile(
  node: DatabaseNode,
  state: SqliteStateMachine,
  signal: AbortSignal | undefined,
): Promise<void> {
  const options = { signal, timeoutMs: START_TIMEOUT_MS };
  while (state.condition !== 'valid' && (await node.read(() => state.condition !== 'valid', options))) {
    await state
      .transaction(() => undefined, options)
      .catch((error: unknown) => {
        // That is how it ends when the file is replaced.
        if (!ConsensusError.is(error) || error.code !== 'INDETERMINATE') {
          throw error;
        }
      });
  }
}
