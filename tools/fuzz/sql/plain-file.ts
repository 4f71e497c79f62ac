/** The control of one lane: a SQLite file without replication. It also tells the generator the current schema. */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { types } from 'node:util';
import type { SqlValue } from 'zlayer-sqlite';
import {
  belongsTo,
  control,
  countsResult,
  type Dump,
  dump,
  messageOf,
  type Outcome,
  type Result,
  returnsRows,
  rowsResult,
  type Statement,
  stopsAtError,
  type Unit,
} from './statement.ts';

/** A table or a view. */
export interface Relation {
  readonly name: string;
  /** `table`, `view`, or the module of a virtual table. */
  readonly kind: string;
  readonly columns: readonly string[];
  /** The columns that are not generated. */
  readonly writable: readonly string[];
}

/** The lanes share `sqlite_sequence` on the nodes, so both sides create it at the start. */
export const FIRST_TABLE = 'CREATE TABLE first (id INTEGER PRIMARY KEY AUTOINCREMENT)';

/** Values of the column `hidden` of `PRAGMA table_xinfo`. Higher ones mark generated columns. */
const COLUMN = { ordinary: 0n, hidden: 1n };

export class PlainFile {
  readonly #path: string;
  readonly #prefix: string;
  #database: DatabaseSync;
  #relations: readonly Relation[] | null = null;

  constructor(path: string, prefix: string) {
    this.#path = path;
    this.#prefix = prefix;
    this.#database = this.#open();
    this.#database.exec(FIRST_TABLE);
  }

  get relations(): readonly Relation[] {
    this.#relations ??= this.#all("SELECT name, type, sql FROM sqlite_schema WHERE type IN ('table', 'view')")
      .filter(({ name }) => belongsTo(this.#prefix, name))
      .map(({ name, type, sql }) => {
        const module = /^CREATE VIRTUAL.*? USING (\w+)/s.exec(String(sql))?.[1];
        return { name: String(name), kind: module ?? String(type), ...this.#columnsOf(String(name)) };
      });
    return this.#relations;
  }

  execute(statement: Statement): Result {
    try {
      const prepared = this.#prepare(statement.text);
      const values = statement.values.map(bindable);
      if (returnsRows(statement)) {
        return rowsResult([...prepared.iterate(...values)]);
      }
      const { changes, lastInsertRowid } = prepared.run(...values);
      return countsResult(statement, changes, lastInsertRowid);
    } catch (error) {
      return { error: messageOf(error) };
    }
  }

  /** Runs a unit as one transaction, and returns what a node must report for it. */
  run(unit: Unit): Outcome {
    const { results, end } = this.#transact(unit);
    if (unit.statements.some(({ type }) => type === 'schema')) {
      // The order of triggers and indexes depends on whether a connection has created them, or read them from the file.
      this.#database.close();
      this.#database = this.#open();
      this.#relations = null;
    }
    if (!stopsAtError(unit)) {
      return { results, end };
    }
    const hasResults = end === 'committed' && unit.method !== 'exec';
    return { results: hasResults ? results : [], end: results.at(-1)?.error ?? end };
  }

  dump(): Dump {
    return dump((text) => this.#all(text), this.#prefix);
  }

  /** Returns statements that drop each view or trigger that refers to something missing, and so fails `ALTER TABLE`. */
  repairs(): readonly Statement[] {
    const repairs: Statement[] = [];
    this.#database.exec('BEGIN; CREATE TABLE probe (a)');
    for (let broken = this.#findBroken(); broken !== null; broken = this.#findBroken()) {
      repairs.push({ type: 'schema', text: `DROP ${broken}`, values: [] });
      this.#database.exec(`DROP ${broken}`);
    }
    this.#database.exec('ROLLBACK');
    return repairs;
  }

  close(): void {
    this.#database.close();
  }

  #findBroken(): string | null {
    const { error = '' } = this.execute(control('ALTER TABLE probe RENAME a TO b'));
    return /error in ((?:view|trigger) \w+)/.exec(error)?.[1] ?? null;
  }

  #transact(unit: Unit): Outcome {
    const database = this.#database;
    // The marker makes the last row ID 0, which the nodes report for a transaction that has inserted nothing.
    database.exec('REPLACE INTO marker (rowid) VALUES (0); BEGIN');
    const results: Result[] = [];
    let { commits } = unit;
    for (const statement of unit.statements) {
      const result = this.execute(statement);
      results.push(result);
      const isStopped = stopsAtError(unit) && result.error !== undefined;
      if (isStopped || !database.isTransaction) {
        commits = false;
        break;
      }
    }
    const end = commits ? (this.execute(control('COMMIT')).error ?? 'committed') : 'rolled back';
    if (database.isTransaction) {
      database.exec('ROLLBACK');
    }
    database.exec('DROP TABLE IF EXISTS temp.kept');
    return { results, end };
  }

  #columnsOf(name: string): Pick<Relation, 'columns' | 'writable'> {
    const namesOf = (rows: readonly Record<string, unknown>[]): string[] => rows.map((row) => String(row['name']));
    try {
      const columns = this.#all(`PRAGMA table_xinfo(${name})`).filter(({ hidden }) => hidden !== COLUMN.hidden);
      return {
        columns: namesOf(columns),
        writable: namesOf(columns.filter(({ hidden }) => hidden === COLUMN.ordinary)),
      };
    } catch {
      // The table of this view is gone. Statements that use it must fail in the same way on the nodes.
      return { columns: ['a'], writable: ['a'] };
    }
  }

  #all(text: string): readonly Record<string, unknown>[] {
    return this.#prepare(text).all();
  }

  #prepare(text: string): StatementSync {
    const prepared = this.#database.prepare(text);
    prepared.setReadBigInts(true);
    return prepared;
  }

  #open(): DatabaseSync {
    const database = new DatabaseSync(this.#path);
    database.exec('PRAGMA synchronous = off; PRAGMA journal_mode = memory; PRAGMA temp_store = memory');
    database.exec('CREATE TEMP TABLE marker (a)');
    return database;
  }
}

/** `node:sqlite` binds an empty array without memory as NULL. */
function bindable(value: SqlValue): SqlValue {
  return types.isUint8Array(value) && value.length === 0 ? new Uint8Array(new ArrayBuffer(1), 0, 0) : value;
}
