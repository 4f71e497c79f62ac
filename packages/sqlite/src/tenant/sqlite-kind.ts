/**
 * A SQLite database for each tenant, on the hosts of `zlayer-groups`.
 *
 * @module zlayer-sqlite/groups
 */

// First, because it checks the version of Node.js.
import '../system/node-sqlite.ts';

import { checkOptions, POSITIVE } from 'zlayer-consensus/toolkit';
import type { OpenableKind } from 'zlayer-groups';
import { Database, REMEMBERED_DEFAULT } from '../database/database.ts';
import { type Migrations, readMigrations } from '../database/migrations.ts';
import { checkUserCode, type UserCode } from '../sql/user-code.ts';
import { callHere } from '../thread/thread-rpc.ts';
import { startHostThread, type TenantKind } from './host-proxy.ts';
import { TenantFile } from './tenant-file.ts';
import { TenantHandle } from './tenant-handle.ts';
import { markCorrupt, TenantReplica } from './tenant-replica.ts';
import { scrubTenant } from './tenant-scrub.ts';
import { TenantState } from './tenant-state.ts';

/** The options of `sqliteKind`. They apply to the database of every tenant. */
export interface SqliteKindOptions extends UserCode {
  /**
   * Migrations to apply, once per tenant, before `host.open` resolves. A string is a directory for `readMigrations`.
   */
  readonly migrations?: Migrations | string | undefined;
  /** Number of most recent idempotency keys (`id`) that each database retains. Default: 100,000. */
  readonly rememberedMax?: number | undefined;
}

/**
 * Defines a kind whose groups are SQLite databases. `host.open` returns a `Database` for one of them.
 *
 * ```ts
 * const migrations = { '001-sales': 'CREATE TABLE sale (id INTEGER PRIMARY KEY, item TEXT NOT NULL)' };
 * const host = await startHost({ id, address, peers, directory, authToken, kinds: { shop: sqliteKind({ migrations }) } });
 * const shop = await host.open('shop', 'acme');
 * await shop.run(sql`INSERT INTO sale (item) VALUES (${'pen'})`);
 * ```
 *
 * SQL runs on the thread that called `startHost`. The consensus of all databases runs in one worker thread, unless the
 * host also has other kinds, or the option `listen`. The host needs a `directory`.
 * @param options the migrations, `rememberedMax`, and those of `UserCode`
 * @returns a value for the option `kinds` of `startHost`
 * @throws TypeError or RangeError for an invalid option; the file system's error if the migrations cannot be read
 */
export function sqliteKind(options: SqliteKindOptions = {}): OpenableKind<Database> {
  checkOptions('sqliteKind', options, {
    migrations: true,
    rememberedMax: POSITIVE,
    functions: true,
    aggregates: true,
    extensions: true,
    doubleQuotedStrings: true,
  });
  const { migrations: given = {}, rememberedMax = REMEMBERED_DEFAULT, ...code } = options;
  const migrations = typeof given === 'string' ? readMigrations(given) : given;
  checkUserCode(code);
  const kind: OpenableKind<Database> & TenantKind = {
    code,
    needsDirectory: true,
    startInThread: startHostThread,
    files: {
      verify: (replica, { isAwake, signal }) => scrubTenant(new TenantFile(replica, code), isAwake, signal),
      markCorrupt,
    },
    // Called only by a host without a consensus thread.
    instantiate: (_host, replica) =>
      new TenantReplica(replica, (handlers) => {
        const file = new TenantFile(replica, code);
        return callHere(new TenantState(file, replica.local, callHere(handlers), { blocksRenewals: true }).handlers);
      }).instance,
    async open({ local, ...replica }, limit) {
      const file = new TenantFile(replica, code);
      await file.awakeReplica(local).prepare(migrations, limit);
      const handle = new TenantHandle(file, local);
      return new Database(handle.node, handle, { timeoutMs: local.config.proposeTimeoutMs, rememberedMax });
    },
  };
  return kind;
}
