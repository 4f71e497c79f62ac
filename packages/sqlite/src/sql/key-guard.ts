/**
 * Keeps a migration from reusing a key that DELETE or UPDATE has removed. Foreign keys are off in a migration, so the
 * rows that reference a deleted account stay, and belong to the next account that gets its key. That leaves no violation
 * for the commit to find.
 *
 * Before such a statement on a referenced table, the guard adds temporary triggers to that table. They record each
 * removed key in a temporary table, and abort a statement that brings such a key back while rows of another table still
 * reference it. The triggers would obstruct changes of the schema, so they are dropped before each one. Keys that
 * REPLACE or DROP TABLE removes are not recorded.
 */
import type { CheckedStatement } from './check-statement.ts';
import type { Connection } from './connection.ts';
import { CASCADING_ACTIONS, type ParentKey, type Reference, ReferencedKeys } from './referenced-keys.ts';
import { foldName, quoteName } from './sql.ts';

/**
 * What a script has said with PRAGMA foreign_keys. After `on`, a REPLACE that would have cascaded is refused too. After
 * `off`, removed keys are not recorded, because SQLite would not cascade either.
 */
export type KeyPragma = 'on' | 'off' | 'unset';

const CHANGES_SCHEMA = /^(?:create|alter|drop)\b/i;
const RENAMES = /^alter\b.*\brename\b/is;
const PREFIX = 'zlayer_key_';
/** OPFLAG_NCHANGE and OPFLAG_ISUPDATE, which the opcode Delete has in a DELETE and an UPDATE, but not for REPLACE. */
const DELETE_OR_UPDATE = 0x05;

export class KeyGuard {
  readonly #connection: Connection;
  readonly #keys: ReferencedKeys;
  /** Each key that has had triggers, by its ID. A rollback to a savepoint may have removed them, and their table. */
  readonly #logs = new Map<string, KeyLog>();
  #pragma: KeyPragma = 'unset';
  #isDeferred = false;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#keys = new ReferencedKeys(connection);
  }

  get pragma(): KeyPragma {
    return this.#pragma;
  }

  set pragma(pragma: KeyPragma) {
    if (pragma !== this.#pragma) {
      this.#dropTriggers();
      this.#pragma = pragma;
    }
  }

  /** Call for PRAGMA defer_foreign_keys. */
  defer(isOn: boolean): void {
    this.#dropTriggers();
    this.#isDeferred = isOn;
  }

  /**
   * Call before each statement runs. A refused statement fails with SQLITE_CONSTRAINT_TRIGGER.
   * @throws TypeError if the statement must not run, because REPLACE would not cascade
   */
  readonly before = ({ statement, written }: CheckedStatement): void => {
    const text = statement.sourceSQL;
    if (CHANGES_SCHEMA.test(text)) {
      this.#dropTriggers();
      this.#forgetBeforeRename(text);
      this.#keys.forget();
      return;
    }
    for (const [table, access] of written) {
      const mayRemove = this.#pragma !== 'off' && access === 'change';
      const needsKeys = mayRemove || this.#pragma === 'on' || this.#logs.size > 0;
      for (const key of needsKeys ? this.#keys.of(foldName(table)).filter(({ isPresent }) => isPresent) : []) {
        this.#checkReplace(key, text);
        if (mayRemove || this.#logs.has(key.id)) {
          this.#watch(key, text);
        }
      }
    }
  };

  /** Drops the guard's temporary objects, which would otherwise last until the end of the transaction. */
  end(): void {
    for (const log of this.#logs.values()) {
      log.drop();
    }
  }

  #watch(key: ParentKey, text: string): void {
    const create = (): KeyLog => new KeyLog(this.#connection, `${PREFIX}${this.#logs.size}`, key);
    const log = this.#logs.getOrInsertComputed(key.id, create);
    log.addTriggers(this.#guardedOf(key), this.#pragma);
    // With this pragma, REPLACE fires the triggers of DELETE.
    const isRecursive = this.#connection.prepareOwn('PRAGMA recursive_triggers').get()?.['recursive_triggers'];
    if (isRecursive && this.#keys.mayReplace(text)) {
      log.ignoreDeletions();
    }
  }

  /**
   * The foreign keys whose rows keep a removed key from returning. A deferred key without an action lets a parent be
   * deleted and inserted again in SQLite too. One statement may refill or renumber a table that references itself in any
   * order, and a trigger cannot wait for the end of the statement.
   */
  #guardedOf({ parent, references }: ParentKey): readonly Reference[] {
    return references.filter(({ table, isDeferred, onDelete, onUpdate }) => {
      const mayWait = (isDeferred || this.#isDeferred) && onDelete === 'NO ACTION' && onUpdate === 'NO ACTION';
      return !mayWait && foldName(table) !== parent;
    });
  }

  #dropTriggers(): void {
    for (const log of this.#logs.values()) {
      log.dropTriggers();
    }
  }

  /** No trigger sees a row that REPLACE deletes, so after `on`, the statement's program decides instead of the rows. */
  #checkReplace({ parent, references }: ParentKey, text: string): void {
    const child = references.find(({ onDelete }) => CASCADING_ACTIONS.has(onDelete));
    if (this.#pragma !== 'on' || child === undefined || !this.#keys.mayReplace(text) || /^explain\b/i.test(text)) {
      return;
    }
    for (const { opcode, p2, p4 } of this.#connection.database.prepare(`EXPLAIN ${text}`).all()) {
      const replaces = opcode === 'Delete' && (Number(p2) & DELETE_OR_UPDATE) === 0;
      if (replaces && foldName(p4) === parent) {
        throw new TypeError(missedCascade(parent, child.table));
      }
    }
  }

  /**
   * A rename can bring a key back without any trigger seeing it, as when a rebuilt table replaces the old one. A later
   * REPLACE of that row would look like a reuse, so the removed keys are forgotten unless rows still reference them.
   */
  #forgetBeforeRename(text: string): void {
    const namesParent = ({ key }: KeyLog): boolean =>
      new RegExp(`(?<!\\w)${RegExp.escape(key.parent)}(?!\\w)`).test(foldName(text));
    for (const log of RENAMES.test(text) ? this.#logs.values().filter(namesParent) : []) {
      const key = this.#keys.of(log.key.parent).find(({ id }) => id === log.key.id);
      const hasOrphans = key !== undefined && this.#guardedOf(key).some((reference) => log.hasOrphans(reference));
      if (!hasOrphans) {
        log.drop();
      }
    }
  }
}

/** The temporary table with the removed values of one key, and the triggers that maintain it. */
class KeyLog {
  readonly key: ParentKey;
  readonly #connection: Connection;
  readonly #name: string;
  readonly #parent: string;
  /** The key's columns in the parent, and in this table. */
  readonly #columns: readonly string[];
  readonly #own: readonly string[];

  constructor(connection: Connection, name: string, key: ParentKey) {
    this.key = key;
    this.#connection = connection;
    this.#name = name;
    this.#parent = `main.${quoteName(key.parent)}`;
    this.#columns = key.columns.map(quoteName);
    this.#own = key.columns.map((_, index) => `key_${index}`);
  }

  addTriggers(guarded: readonly Reference[], pragma: KeyPragma): void {
    const name = this.#name;
    if (this.#exists(`${name}_deleted`)) {
      return;
    }
    this.#exec(`CREATE TEMP TABLE IF NOT EXISTS ${name} (${this.#own});
      CREATE INDEX IF NOT EXISTS temp.${name}_value ON ${name} (${this.#own.map((own) => `${own} COLLATE NOCASE`)})`);
    // The first comparison can use the index, and the second has the collation of the parent's column.
    const isNew = this.#columns
      .map((column, at) => `${this.#own[at]} = +NEW.${column} COLLATE NOCASE AND NEW.${column} = +${this.#own[at]}`)
      .join(' AND ');
    const checks = guarded.map((reference) => {
      const message = (pragma === 'on' ? missedCascade : anotherParent)(this.key.parent, reference.table);
      return `${raise(message)} WHERE CASE WHEN EXISTS (SELECT 1 FROM ${name} WHERE ${isNew})
        THEN ${this.#isReferenced(reference)} END;`;
    });
    const onAdded = `${checks.join('')} DELETE FROM ${name} WHERE ${isNew};`;
    const onRemoved = `INSERT INTO ${name} SELECT ${this.#valuesOf('OLD')} WHERE ${Number(pragma !== 'off')};`;
    const isChanged = `(${this.#valuesOf('OLD')}) IS NOT (${this.#valuesOf('NEW')})`;
    this.#addTrigger('inserted', 'AFTER INSERT', '1', onAdded);
    this.#addTrigger('updated', 'AFTER UPDATE', isChanged, onAdded + onRemoved);
    this.#addTrigger('deleted', 'AFTER DELETE', '1', onRemoved);
  }

  /** Lasts until the next call of `addTriggers`. */
  ignoreDeletions(): void {
    this.#exec(`DROP TRIGGER temp.${this.#name}_deleted`);
  }

  /** True if rows reference a value that has been removed. */
  hasOrphans({ table, columns }: Reference): boolean {
    const query = `SELECT 1 FROM main.${quoteName(table)}
      WHERE (${columns.map(quoteName)}) IN (SELECT ${this.#own} FROM temp.${this.#name})`;
    return this.#exists(this.#name) && this.#connection.database.prepare(query).get() !== undefined;
  }

  dropTriggers(): void {
    if (this.#exists(`${this.#name}_inserted`)) {
      this.#dropAll('trigger');
    }
  }

  drop(): void {
    this.#dropAll('trigger');
    this.#dropAll('table');
  }

  /** The condition that a row references the new row of the parent. The join compares as a foreign key does. */
  #isReferenced({ table, columns }: Reference): string {
    const joins = this.#columns.map(
      (column, index) => `parent.${column} = NEW.${column} AND parent.${column} = child.${quoteName(columns[index])}`,
    );
    return `EXISTS (SELECT 1 FROM ${this.#parent} AS parent, main.${quoteName(table)} AS child
      WHERE ${joins.join(' AND ')})`;
  }

  #valuesOf(row: string): string {
    return this.#columns.map((column) => `${row}.${column}`).join(', ');
  }

  #addTrigger(suffix: string, event: string, condition: string, body: string): void {
    this.#exec(`CREATE TEMP TRIGGER IF NOT EXISTS ${this.#name}_${suffix} ${event} ON ${this.#parent}
      WHEN ${condition} BEGIN ${body} END`);
  }

  #dropAll(type: 'table' | 'trigger'): void {
    const isOwn = (name: string): boolean => `${name}_`.startsWith(`${this.#name}_`);
    for (const object of this.#connection.temporaryObjects().filter((each) => each.type === type && isOwn(each.name))) {
      this.#exec(`DROP ${type} temp.${quoteName(object.name)}`);
    }
  }

  #exists(name: string): boolean {
    return this.#connection.prepareOwn('SELECT 1 FROM temp.sqlite_schema WHERE name = ?').get(name) !== undefined;
  }

  #exec(text: string): void {
    this.#connection.database.exec(text);
  }
}

function raise(message: string): string {
  return `SELECT raise(ABORT, '${message.replaceAll("'", "''")}')`;
}

function anotherParent(parent: string, child: string): string {
  return (
    `nothing cascades in a migration, so rows of ${child} that have lost their row of ${parent} could get another one: ` +
    'delete or update them first, or use an upsert. If that is intended, begin with PRAGMA foreign_keys = OFF'
  );
}

function missedCascade(parent: string, child: string): string {
  return (
    'PRAGMA foreign_keys = ON has no effect in a migration, or in a script that also turns it off, so a change of ' +
    `${parent} would not cascade to ${child}: move it to the end, and update the referencing rows explicitly`
  );
}
