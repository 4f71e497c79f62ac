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
import type { OrmOptions } from './session.ts';
import { checkOrmOptions, Session, toObjects } from './session.ts';

export type { OrmOptions } from './session.ts';

/** Knex has no types for its dialects. */
const Dialect: typeof Knex.Client = createRequire(import.meta.url)('knex/lib/dialects/better-sqlite3');

/** What Knex notes of a query, as far as it is used here. */
interface KnexQuery {
  readonly sql: string;
  readonly bindings?: readonly unknown[];
  response?: unknown;
  context?: { readonly lastID: number | bigint; readonly changes: number | bigint };
}

/** To be spread into a configuration that has more, such as `migrations`. */
export function knexConfig(database: Database, options: OrmOptions = {}): Knex.Config {
  checkOrmOptions('knexConfig', options);
  class ReplicatedClient extends Dialect {
    _driver(): null {
      return null;
    }

    override async acquireRawConnection(): Promise<Session> {
      return new Session(database, options, true);
    }

    override async releaseConnection(session: Session): Promise<void> {
      try {
        session.giveBack();
      } finally {
        await super.releaseConnection(session);
      }
    }

    override async destroyRawConnection(session: Session): Promise<void> {
      session.rollBack();
    }

    /** Transactions wait for each other, and reads for none of them. */
    override poolDefaults(): ReturnType<Knex.Client['poolDefaults']> {
      return { ...super.poolDefaults(), min: 0, max: 1000 };
    }

    async _query(session: Session, query: KnexQuery): Promise<KnexQuery> {
      const result = await session.execute(query.sql, query.bindings?.map(toValue));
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

/** As Knex does it for other drivers. */
function toValue(binding: unknown): unknown {
  if (binding instanceof Date) {
    return binding.valueOf();
  }
  return typeof binding === 'boolean' ? Number(binding) : binding;
}
