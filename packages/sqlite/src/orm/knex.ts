/**
 * `zlayer-sqlite/knex`: a client for [Knex](https://knexjs.org).
 *
 * ```ts
 * const db = knex(knexConfig(database));
 * ```
 */
import { createRequire } from 'node:module';
import type { Knex } from 'knex';
import type { Database } from '../database/database.ts';
import { checkOrmOptions, ExclusiveSession, type OrmOptions, type SessionTransaction, toObjects } from './session.ts';

export type { OrmOptions } from './session.ts';

interface KnexTransaction {
  readonly readOnly?: boolean;
  begin(connection: unknown): unknown;
  query(connection: unknown, text: string): unknown;
}

// Knex has no types for its dialects.
const require = createRequire(import.meta.url);
const Dialect: typeof Knex.Client = require('knex/lib/dialects/better-sqlite3');
const DialectTransaction: new (
  ...parts: unknown[]
) => KnexTransaction = require('knex/lib/dialects/sqlite3/execution/sqlite-transaction');

/** The fields of Knex's query object that this client uses. */
interface KnexQuery {
  readonly sql: string;
  /** Such as 'select' or 'raw'. The statements that control Knex's own transactions have none. */
  readonly method?: string;
  readonly bindings?: readonly unknown[];
  readonly options?: { readonly safeIntegers?: boolean };
  response?: unknown;
  context?: { readonly lastID: number | bigint; readonly changes: number | bigint };
}

const BEGIN_READ_ONLY = 'BEGIN READ ONLY;';

const TRANSACTION_CONTROL = new Map<string, (session: ExclusiveSession) => unknown>([
  ['BEGIN;', (session) => session.begin()],
  [BEGIN_READ_ONLY, (session) => session.begin({ readOnly: true })],
  ['COMMIT;', (session) => session.commit()],
  ['ROLLBACK', (session) => session.rollBack()],
]);

/** Knex's SQLite dialect ignores `readOnly`, with a warning. */
class ReplicatedTransaction extends DialectTransaction {
  override begin(connection: unknown): unknown {
    return this.readOnly ? this.query(connection, BEGIN_READ_ONLY) : super.begin(connection);
  }
}

/**
 * Whether a client's configuration is that of a migrator. Knex has no hook for migrations, but its migrator copies the
 * application's configuration, and sets `postProcessResponse` to null in the copy before its first query.
 */
const isMigratorByConfig = new WeakMap<object, boolean>();

function isMigrator(config: Knex.Config): boolean {
  if (!isMigratorByConfig.has(config) && config.postProcessResponse === null) {
    isMigratorByConfig.set(config, true);
  }
  return isMigratorByConfig.get(config) === true;
}

const NESTED_CONTROL = /^(?:SAVEPOINT|RELEASE|ROLLBACK TO)\b/;

/** Knex creates one client for each transaction, which identifies the nested transaction that a query belongs to. */
const nestedByClient = new WeakMap<object, SessionTransaction>();

/**
 * Returns a Knex configuration. Spread it into your own to add settings such as `migrations`.
 * @param database an open database, which the caller remains responsible for closing
 * @param options read consistency and time limits
 * @throws TypeError for an unknown option
 */
export function knexConfig(database: Database, options: OrmOptions = {}): Knex.Config {
  checkOrmOptions('knexConfig', options);
  class ReplicatedClient extends Dialect {
    constructor(config: Knex.Config) {
      super(config);
      isMigratorByConfig.set(this.config, false);
    }

    override transaction(...parts: unknown[]): Knex.Transaction {
      // Safe: Knex's own method returns the same class under this type.
      return new ReplicatedTransaction(this, ...parts) as unknown as Knex.Transaction;
    }

    _driver(): null {
      return null;
    }

    override async acquireRawConnection(): Promise<ExclusiveSession> {
      return new ExclusiveSession(database, options);
    }

    override async releaseConnection(session: ExclusiveSession): Promise<void> {
      try {
        session.release();
      } finally {
        await super.releaseConnection(session);
      }
    }

    override async destroyRawConnection(session: ExclusiveSession): Promise<void> {
      session.rollBack();
    }

    /** Connections are cheap. A large pool keeps reads from queueing behind transactions that wait for each other. */
    override poolDefaults(): ReturnType<Knex.Client['poolDefaults']> {
      return { ...super.poolDefaults(), min: 0, max: 1000 };
    }

    async _query(session: ExclusiveSession, query: KnexQuery): Promise<KnexQuery> {
      session.isMigration = isMigrator(this.config);
      const control = query.method === undefined ? TRANSACTION_CONTROL.get(query.sql) : undefined;
      if (control !== undefined) {
        await control(session);
        return query;
      }
      if (query.method === undefined && NESTED_CONTROL.test(query.sql)) {
        await controlNested(this, session, query.sql);
        return query;
      }
      const readsBigInts = query.options?.safeIntegers ?? Object(this.connectionSettings).options?.safeIntegers;
      const executor = nestedByClient.get(this) ?? session;
      const result = await executor.execute(query.sql, query.bindings?.map(toValue), { readsBigInts });
      query.response = result.changes ?? toObjects(result);
      if (result.changes !== null) {
        query.context = { lastID: result.changes.lastInsertRowid, changes: Number(result.changes.changes) };
      }
      return query;
    }
  }
  return { client: ReplicatedClient, connection: { filename: 'replicated' }, useNullAsDefault: true };
}

async function controlNested(client: object, session: ExclusiveSession, text: string): Promise<void> {
  if (text.startsWith('SAVEPOINT')) {
    nestedByClient.set(client, session.nest());
  } else if (text.startsWith('RELEASE')) {
    await nestedByClient.get(client)?.commit();
  } else {
    nestedByClient.get(client)?.rollBack();
  }
}

/** Converts dates and booleans as Knex's better-sqlite3 dialect does. */
function toValue(binding: unknown): unknown {
  if (binding instanceof Date) {
    return binding.valueOf();
  }
  return typeof binding === 'boolean' ? Number(binding) : binding;
}
