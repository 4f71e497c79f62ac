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

/** Knex has no types for its dialects. */
const Dialect: typeof Knex.Client = createRequire(import.meta.url)('knex/lib/dialects/better-sqlite3');

/** The fields of Knex's query object that this client uses. */
interface KnexQuery {
  readonly sql: string;
  /** Such as 'select' or 'raw'. The statements that control Knex's own transactions have none. */
  readonly method?: string;
  readonly bindings?: readonly unknown[];
  response?: unknown;
  context?: { readonly lastID: number | bigint; readonly changes: number | bigint };
}

const TRANSACTION_CONTROL: ReadonlyMap<string, 'begin' | 'commit' | 'rollBack'> = new Map([
  ['BEGIN;', 'begin'],
  ['COMMIT;', 'commit'],
  ['ROLLBACK', 'rollBack'],
]);

const NESTED_CONTROL = /^(?:SAVEPOINT|RELEASE|ROLLBACK TO)\b/;

/** Knex creates one client for each transaction, which identifies the nested transaction that a query belongs to. */
const nestedByClient = new WeakMap<object, SessionTransaction>();

/**
 * Returns a Knex configuration. Spread it into your own to add settings such as `migrations`.
 * @param database an open database, which the caller remains responsible for closing
 * @param options read consistency and transaction time limit
 * @throws TypeError for an unknown option
 */
export function knexConfig(database: Database, options: OrmOptions = {}): Knex.Config {
  checkOrmOptions('knexConfig', options);
  class ReplicatedClient extends Dialect {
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
      const control = query.method === undefined ? TRANSACTION_CONTROL.get(query.sql) : undefined;
      if (control !== undefined) {
        await session[control]();
        return query;
      }
      if (query.method === undefined && NESTED_CONTROL.test(query.sql)) {
        await controlNested(this, session, query.sql);
        return query;
      }
      const result = await (nestedByClient.get(this) ?? session).execute(query.sql, query.bindings?.map(toValue));
      query.response = toObjects(result);
      if (result.changes !== null) {
        const { lastInsertRowid: lastID, changes } = result.changes;
        query.context = { lastID, changes };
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
