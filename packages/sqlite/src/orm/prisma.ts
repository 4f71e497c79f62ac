/**
 * `zlayer-sqlite/prisma`: a driver adapter for [Prisma Client](https://www.prisma.io/docs/orm/overview/databases/database-drivers).
 * The files of `prisma migrate` are run by the `migrations` of `openDatabase`, see `readMigrations`.
 *
 * ```ts
 * const prisma = new PrismaClient({ adapter: new PrismaReplicated(database) });
 * ```
 */
import {
  DriverAdapterError,
  type IsolationLevel,
  type SqlDriverAdapter,
  type SqlDriverAdapterFactory,
  type SqlQuery,
  type SqlQueryable,
  type SqlResultSet,
  type Transaction,
} from '@prisma/driver-adapter-utils';
import type { Database } from '../database/database.ts';
import { toPrismaError } from './prisma-errors.ts';
import { toResultSet, toSqlValue } from './prisma-values.ts';
import { checkOrmOptions, type Executor, type OrmOptions, Session, type SessionTransaction } from './session.ts';

export type { OrmOptions } from './session.ts';

const NAME = 'zlayer-sqlite';

export class PrismaReplicated implements SqlDriverAdapterFactory {
  readonly provider = 'sqlite';
  readonly adapterName: string = NAME;
  readonly #database: Database;
  readonly #options: OrmOptions;

  constructor(database: Database, options: OrmOptions = {}) {
    checkOrmOptions('PrismaReplicated', options);
    this.#database = database;
    this.#options = options;
  }

  async connect(): Promise<SqlDriverAdapter> {
    return new Adapter(new Session(this.#database, this.#options));
  }
}

class Queryable<Kind extends Executor> implements SqlQueryable {
  readonly provider = 'sqlite';
  readonly adapterName: string = NAME;
  protected readonly session: Kind;

  constructor(session: Kind) {
    this.session = session;
  }

  async queryRaw({ sql, args, argTypes }: SqlQuery): Promise<SqlResultSet> {
    const values = args.map((value, index) => toSqlValue(value, argTypes[index]));
    return toResultSet(await mapped(() => this.session.execute(sql, values, { readsBigInts: true })));
  }

  async executeRaw({ sql, args, argTypes }: SqlQuery): Promise<number> {
    const values = args.map((value, index) => toSqlValue(value, argTypes[index]));
    const { changes, rows } = await mapped(() => this.session.execute(sql, values));
    return Number(changes?.changes ?? rows.length);
  }
}

class Adapter extends Queryable<Session> implements SqlDriverAdapter {
  async executeScript(script: string): Promise<void> {
    await mapped(() => this.session.executeScript(script));
  }

  async startTransaction(isolationLevel: IsolationLevel = 'SERIALIZABLE'): Promise<Transaction> {
    if (isolationLevel !== 'SERIALIZABLE') {
      throw new DriverAdapterError({ kind: 'InvalidIsolationLevel', level: isolationLevel });
    }
    return new OpenTransaction(await mapped(() => this.session.begin()));
  }

  /** The database is closed by whoever opened it. */
  async dispose(): Promise<void> {}
}

class OpenTransaction extends Queryable<SessionTransaction> implements Transaction {
  /** Prisma is not to send BEGIN and COMMIT itself. */
  readonly options = { usePhantomQuery: true };

  async commit(): Promise<void> {
    await mapped(() => this.session.commit());
  }

  async rollback(): Promise<void> {
    this.session.rollBack();
  }

  async createSavepoint(name: string): Promise<void> {
    await this.session.execute(`SAVEPOINT ${name}`);
  }

  async rollbackToSavepoint(name: string): Promise<void> {
    await this.session.execute(`ROLLBACK TO ${name}`);
  }

  async releaseSavepoint(name: string): Promise<void> {
    await this.session.execute(`RELEASE ${name}`);
  }
}

/** Errors as Prisma has them. */
async function mapped<T>(action: () => Promise<T>): Promise<T> {
  try {
    return await action();
  } catch (error) {
    throw toPrismaError(error);
  }
}
