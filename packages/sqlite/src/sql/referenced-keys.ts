/** Reads from the schema which foreign keys reference a table. */
import { QUOTED } from './check-statement.ts';
import type { Connection } from './connection.ts';
import { foldName, quoteName } from './sql.ts';

/** The values of ON DELETE and ON UPDATE that change the referencing rows. */
export const CASCADING_ACTIONS: ReadonlySet<unknown> = new Set(['CASCADE', 'SET NULL', 'SET DEFAULT']);

/** A foreign key, seen from its parent. */
export interface Reference {
  readonly table: string;
  readonly columns: readonly string[];
  readonly onDelete: unknown;
  readonly onUpdate: unknown;
  /** True if any foreign key of the table is deferred. SQLite does not say which. */
  readonly isDeferred: boolean;
}

/** Columns that foreign keys reference. The names are in lower case. */
export interface ParentKey {
  readonly id: string;
  readonly parent: string;
  readonly columns: readonly string[];
  /** False unless the parent is an ordinary table with these columns. During a rebuild, it does not exist. */
  readonly isPresent: boolean;
  readonly references: readonly Reference[];
}

const CHILD_TABLES = `SELECT name, sql FROM main.sqlite_schema
  WHERE type = 'table' AND rootpage > 0 AND instr(lower(sql), 'references')`;
const IS_TABLE = "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0 AND name = ? COLLATE NOCASE";
const MENTIONS_REPLACE = "SELECT sql FROM main.sqlite_schema WHERE sql LIKE '%replace%'";
/** Matches the conflict resolution, but not the function of that name. */
const REPLACE = /\breplace\b(?!\s*\()/i;

/** Caches its results until the schema changes. */
export class ReferencedKeys {
  readonly #connection: Connection;
  readonly #byParent = new Map<string, readonly ParentKey[]>();
  /** The primary key that each table had when it last existed. */
  readonly #primaryKeys = new Map<string, readonly string[]>();
  #schemaReplaces: boolean | null = null;
  #schemaVersion: unknown = null;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Call before a change of the schema. After a rollback to a savepoint, the schema's version alone may repeat. */
  forget(): void {
    this.#byParent.clear();
    this.#schemaReplaces = null;
  }

  /** @param parent a result of `foldName` */
  of(parent: string): readonly ParentKey[] {
    this.#refresh();
    return this.#byParent.getOrInsertComputed(parent, () => this.#read(parent));
  }

  /** True if the statement, a trigger or a constraint may resolve a conflict by deleting rows. */
  mayReplace(statement: string): boolean {
    this.#refresh();
    this.#schemaReplaces ??= this.#connection
      .prepareOwn(MENTIONS_REPLACE)
      .all()
      .some(({ sql }) => usesReplace(String(sql)));
    return this.#schemaReplaces || usesReplace(statement);
  }

  #refresh(): void {
    const version = this.#connection.prepareOwn('PRAGMA schema_version').get()?.['schema_version'];
    if (version !== this.#schemaVersion) {
      this.#schemaVersion = version;
      this.forget();
    }
  }

  #read(parent: string): ParentKey[] {
    const connection = this.#connection;
    const pragma = (name: string, table: unknown) =>
      connection.database.prepare(`PRAGMA main.${name}(${quoteName(table)})`).all();
    const isTable = connection.prepareOwn(IS_TABLE).get(parent) !== undefined;
    const columns = isTable ? pragma('table_xinfo', parent) : [];
    if (isTable) {
      const primary = columns
        .filter(({ pk }) => pk !== 0)
        .sort((left, right) => Number(left['pk']) - Number(right['pk']));
      this.#primaryKeys.set(
        parent,
        primary.map(({ name }) => foldName(name)),
      );
    }
    const names = new Set(columns.map(({ name }) => foldName(name)));
    const keys = new Map<string, ParentKey & { readonly references: Reference[] }>();
    // A quote in the name is doubled in the SQL, so only the part before it is certain to be there.
    const [spelled = ''] = parent.split(/["'`]/);
    const children = connection.prepareOwn(CHILD_TABLES).all();
    for (const { name, sql } of children.filter((child) => foldName(child['sql']).includes(spelled))) {
      const rows = pragma('foreign_key_list', name).filter(({ table }) => foldName(table) === parent);
      for (const parts of Map.groupBy(rows, ({ id }) => id).values()) {
        const { to: first, on_delete: onDelete, on_update: onUpdate } = parts[0] ?? {};
        const to = first === null ? (this.#primaryKeys.get(parent) ?? []) : parts.map((part) => foldName(part['to']));
        if (to.length === parts.length) {
          const id = JSON.stringify([parent, to]);
          const isPresent = to.every((column) => names.has(column));
          const from = parts.map((part) => String(part['from']));
          const isDeferred = /\binitially\s+deferred\b/i.test(String(sql));
          const key = keys.getOrInsert(id, { id, parent, columns: to, isPresent, references: [] });
          key.references.push({ table: String(name), columns: from, onDelete, onUpdate, isDeferred });
        }
      }
    }
    return [...keys.values()];
  }
}

function usesReplace(text: string): boolean {
  return REPLACE.test(text) && REPLACE.test(text.replace(QUOTED, ' '));
}
