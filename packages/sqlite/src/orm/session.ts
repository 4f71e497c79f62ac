/**
 * A connection as ORMs want one: a statement at a time, of which nobody says whether it reads or writes, with BEGIN and
 * COMMIT among them.
 */
import type { ReadConsistency } from 'zlayer-consensus';
import type { OptionNames } from 'zlayer-consensus/internal';
import { checkOptionNames } from 'zlayer-consensus/internal';
import type { AsyncTransaction } from '../database/async-transaction.ts';
import type { Database } from '../database/database.ts';
import { leaveOutForeignKeys } from '../database/migrations.ts';
import type { Transaction } from '../database/transaction.ts';
import type { StatementResult } from '../sql/connection.ts';
import { isRefusedWrite } from '../sql/connection.ts';
import type { Sql, SqlValue } from '../sql/sql.ts';
import { copySql } from '../sql/sql.ts';

export interface OrmOptions {
  /** Of reads outside of transactions, as `ConsensusNode.read` takes it. Default: 'linearizable'. */
  readonly consistency?: ReadConsistency | undefined;
  /** How long a transaction may stay open, ms: all writes of the cluster wait for it. Default: 5000. */
  readonly limitMs?: number | undefined;
}

export interface ExecuteOptions {
  /** Read all integers as `bigint`? Default `false`. */
  readonly readsBigInts?: boolean;
}

/** ROLLBACK TO is left to SQLite. */
const COMMAND = /^\s*(begin|commit|end|rollback)\b(?!.*\bto\b)/is;
const FOREIGN_KEYS = /^\s*pragma\s+foreign_keys\s*(?:=\s*(\w+)\s*)?;?\s*$/i;
/** Others are tried as reads first. */
const WRITE = /^\s*(?:insert|update|delete|replace|create|alter|drop|analyze|reindex)\b/i;

/** Outside of a transaction each statement has a connection that others use, too. */
const OF_A_CONNECTION =
  /^\s*(?:savepoint|release)\b|^(?!\s*create\b).*\b(?:last_insert_rowid|(?:total_)?changes)\s*\(/is;

const NOTHING: StatementResult = { columns: [], rows: [], changes: null };

const CURE = "use a migration, or the database's transactionAsync with enforcesForeignKeys: false";

const ORM_OPTIONS: OptionNames<OrmOptions> = { consistency: true, limitMs: true };

/** @throws TypeError for an option that does not exist */
export function checkOrmOptions(owner: string, options: OrmOptions): void {
  checkOptionNames(owner, options, ORM_OPTIONS);
}

export class Session {
  readonly #database: Database;
  readonly #options: OrmOptions;
  #transaction: AsyncTransaction | null = null;
  #enforcesForeignKeys = true;
  /** Were they switched off, and nothing was run since? */
  #hasUnusedSwitch = false;
  readonly #isLent: boolean;

  /** `isLent`: does the ORM let one caller have it for several statements and transactions, and call `giveBack`? */
  constructor(database: Database, options: OrmOptions, isLent: boolean = false) {
    this.#isLent = isLent;
    this.#database = database;
    this.#options = options;
  }

  async execute(
    text: string,
    values: readonly unknown[] = [],
    { readsBigInts = false }: ExecuteOptions = {},
  ): Promise<StatementResult> {
    const command = COMMAND.exec(text)?.[1]?.toLowerCase();
    const foreignKeys = FOREIGN_KEYS.exec(text);
    if (command !== undefined && /;\s*\S/.test(text)) {
      throw new TypeError(`more than one statement, of which SQLite would run the first only: ${text}`);
    }
    if (foreignKeys !== null) {
      return this.#switchForeignKeys(foreignKeys[1]?.toLowerCase());
    }
    this.#hasUnusedSwitch = false;
    if (command === 'begin') {
      await this.begin();
    } else if (command === 'rollback') {
      this.rollBack();
    } else if (command !== undefined) {
      await this.commit();
    }
    // A cast: what no column holds is refused when the statement is run.
    else {
      return await this.#run({ text, values: values as readonly SqlValue[], readsBigInts });
    }
    return NOTHING;
  }

  /** All statements of a text, as a transaction unless one is open. */
  async executeScript(text: string): Promise<void> {
    const script = leaveOutForeignKeys(text);
    const run = (transaction: Transaction): void => transaction.exec(script);
    if (this.#transaction !== null) {
      this.#switchForeignKeys(script === text ? 'on' : 'off');
      run(this.#transaction);
    } else if (script === text && this.#enforcesForeignKeys) {
      await this.#database.transaction(run);
    } else {
      await this.#withoutForeignKeys(run);
    }
  }

  /** @throws TypeError when its user relies on a transaction or a pragma that ends here, and would lose rows */
  giveBack(): void {
    const hasTransaction = this.#transaction !== null;
    this.rollBack();
    const hasUnusedSwitch = this.#hasUnusedSwitch;
    this.#switchForeignKeys('on');
    if (hasTransaction) {
      throw new TypeError("BEGIN holds for one connection, which is not the next query's: use the ORM's transactions");
    }
    if (hasUnusedSwitch) {
      throw new TypeError(`PRAGMA foreign_keys holds for one connection, which is not the next query's: ${CURE}`);
    }
  }

  async begin(): Promise<void> {
    if (this.#transaction !== null) {
      throw new TypeError('a transaction is open already');
    }
    const { limitMs } = this.#options;
    this.#transaction = await this.#database.begin({ limitMs, enforcesForeignKeys: this.#enforcesForeignKeys });
  }

  async commit(): Promise<void> {
    const transaction = this.#transaction;
    if (transaction === null) {
      throw new TypeError('no transaction is open: one whose commit has failed is rolled back');
    }
    this.#transaction = null;
    await transaction.commit();
  }

  /** Does nothing without a transaction. */
  rollBack(): void {
    this.#transaction?.rollBack();
    this.#transaction = null;
  }

  async #run(query: Sql): Promise<StatementResult> {
    if (this.#transaction !== null) {
      return this.#transaction.execute(query);
    }
    if (OF_A_CONNECTION.test(query.text)) {
      throw new TypeError(`savepoints, last_insert_rowid() and changes() need a transaction here: ${query.text}`);
    }
    if (WRITE.test(query.text)) {
      return await this.#write(copySql(query));
    }
    const { consistency } = this.#options;
    const copy = copySql(query);
    try {
      return await this.#database.read((view) => view.execute(copy), consistency && { consistency });
    } catch (error) {
      if (!isRefusedWrite(error)) {
        throw error;
      }
    }
    return await this.#write(copy);
  }

  #write(query: Sql): Promise<StatementResult> {
    return this.#enforcesForeignKeys
      ? this.#database.executeWrite(query)
      : this.#withoutForeignKeys((transaction) => transaction.execute(query));
  }

  /** They are checked at the end, and delete nothing. */
  #withoutForeignKeys<T>(run: (transaction: Transaction) => T): Promise<T> {
    const options = { limitMs: this.#options.limitMs, enforcesForeignKeys: false };
    return this.#database.transactionAsync(async (transaction) => run(transaction), options);
  }

  /**
   * It holds for what this session does next. Within a transaction SQLite would ignore it, and a table that is made anew
   * would take the rows with it that refer to it.
   */
  #switchForeignKeys(value: string | undefined): StatementResult {
    if (value === undefined) {
      return {
        ...NOTHING,
        columns: [{ name: 'foreign_keys', type: null }],
        rows: [[this.#enforcesForeignKeys ? 1 : 0]],
      };
    }
    const isOn = ['on', '1', 'true', 'yes'].includes(value);
    if (this.#transaction === null && (isOn || this.#isLent)) {
      this.#enforcesForeignKeys = isOn;
      this.#hasUnusedSwitch = !isOn;
    } else if (!isOn && this.#enforcesForeignKeys) {
      throw new TypeError(`foreign keys can't be switched off within a transaction, nor for the next ones: ${CURE}`);
    }
    return NOTHING;
  }
}

/** The rows as objects, by the names of their columns. */
export function toObjects({ columns, rows }: StatementResult): Record<string, SqlValue>[] {
  return rows.map((row) => Object.fromEntries(columns.map(({ name }, index) => [name, row[index] ?? null])));
}
