/**
 * Keeps a migration from giving rows another parent. Foreign keys are off in a migration, so the rows that reference a
 * deleted account stay, and belong to the next account that gets its key. That leaves no violation for the commit to find.
 *
 * Before a statement that may remove keys of a referenced table, the guard adds temporary triggers to that table. They
 * record each removed key in a temporary table, and abort a statement that brings such a key back while rows still
 * reference it. The triggers would obstruct changes of the schema, so they are dropped before each one.
 */
import type { CheckedStatement } from './check-statement.ts';
import type { Connection } from './connection.ts';
import { CASCADING_ACTIONS, type ParentKey, type Reference, ReferencedKeys } from './referenced-keys.ts';
import { foldName, quoteName } from './sql.ts';

/**
 * What a script has said with PRAGMA foreign_keys. After `on`, every missed cascade is refused. After `off`, removed
 * keys are not recorded, because SQLite would not cascade either.
 */
export type KeyPragma = 'on' | 'off' | 'unset';

const CHANGES_SCHEMA = /^(?:create|alter|drop)\b/i;
const RENAMES = /^alter\b.*\brename\b/is;
const PREFIX = 'zlayer_key_';

export class KeyGuard {
  readonly #connection: Connection;
  readonly #keys: ReferencedKeys;
  /** Each key that has had triggers, by its ID. A rollback to a savepoint may have removed them, and their table. */
  readonly #logs = new Map<string, KeyLog>();
  /** The logs of the keys that the latest statements may have replaced after `on`. */
  readonly #replaced = new Set<KeyLog>();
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
   * @throws TypeError if the statement must not run, because of rows that have lost their parent
   */
  readonly before = ({ statement, written }: CheckedStatement): void => {
    const isRecording = this.#pragma !== 'off';
    if (!isRecording && this.#logs.size === 0) {
      return;
    }
    const text = statement.sourceSQL;
    const changesSchema = CHANGES_SCHEMA.test(text);
    const mayReplace = isRecording && !changesSchema && written.size > 0 && this.#keys.mayReplace(text);
    if (changesSchema || this.#pragma !== 'on' || written.values().some((access) => access === 'change')) {
      this.#checkReplaced((parent) => mayReplace && written.keys().some((table) => foldName(table) === parent));
    }
    if (changesSchema) {
      this.#dropTriggers();
      this.#checkRename(text);
      this.#keys.forget();
      return;
    }
    for (const [table, access] of written) {
      const mayRemove = mayReplace || (isRecording && access === 'change');
      const keys = mayRemove || this.#logs.size > 0 ? this.#keys.of(foldName(table)) : [];
      for (const key of keys.filter(({ id, isPresent }) => isPresent && (mayRemove || this.#logs.has(id)))) {
        this.#watch(key, mayReplace);
      }
    }
  };

  /** Drops the guard's temporary objects, which would otherwise last until the end of the transaction. */
  end(): void {
    for (const log of this.#logs.values()) {
      log.drop();
    }
  }

  #watch(key: ParentKey, mayReplace: boolean): void {
    const create = (): KeyLog => new KeyLog(this.#connection, `${PREFIX}${this.#logs.size}`, key);
    const log = this.#logs.getOrInsertComputed(key.id, create);
    // A deferred key without an action lets a parent be deleted and inserted again in SQLite too.
    const isGuarded = ({ isDeferred, onDelete, onUpdate }: Reference): boolean =>
      !(isDeferred || this.#isDeferred) || onDelete !== 'NO ACTION' || onUpdate !== 'NO ACTION';
    log.addTriggers(key.references.filter(isGuarded), this.#pragma);
    if (mayReplace) {
      log.recordAllKeys();
    }
    if (mayReplace && this.#pragma === 'on') {
      this.#replaced.add(log);
    }
  }

  #dropTriggers(): void {
    for (const log of this.#logs.values()) {
      log.dropTriggers();
    }
  }

  /**
   * No trigger sees a row that REPLACE deletes, so this searches for its children after a run of such statements.
   * Insertions and queries do not end the run: after them the children are still orphans, which the commit finds.
   */
  #checkReplaced(isContinued: (parent: string) => boolean): void {
    for (const log of this.#replaced) {
      if (!isContinued(log.key.parent)) {
        this.#replaced.delete(log);
        const orphans = this.#orphansOf(log).find(({ onDelete }) => CASCADING_ACTIONS.has(onDelete));
        if (orphans !== undefined) {
          throw new TypeError(missedCascade(log.key.parent, orphans.table));
        }
      }
    }
  }

  /** A rename can bring a key back without any trigger seeing it, as when a rebuilt table replaces the old one. */
  #checkRename(text: string): void {
    const logs = RENAMES.test(text) ? this.#logs.values() : [];
    for (const log of logs) {
      const namesParent = new RegExp(`(?<!\\w)${RegExp.escape(log.key.parent)}(?!\\w)`).test(foldName(text));
      const [orphans] = namesParent ? this.#orphansOf(log) : [];
      if (orphans !== undefined) {
        throw new TypeError(anotherParent(log.key.parent, orphans.table));
      }
    }
  }

  #orphansOf(log: KeyLog): readonly Reference[] {
    const references = this.#keys.of(log.key.parent).find(({ id }) => id === log.key.id)?.references ?? [];
    return references.filter((reference) => log.hasOrphans(reference));
  }
}

/**
 * The temporary table with the removed values of one key, and the triggers that maintain it. The column `is_gone` is 1
 * for a removed value, 0 for one that `recordAllKeys` has copied, and NULL in the row that says that it has done so.
 */
class KeyLog {
  readonly key: ParentKey;
  readonly #connection: Connection;
  readonly #name: string;
  readonly #parent: string;
  /** The key's columns in the parent, and in this table. */
  readonly #columns: readonly string[];
  readonly #own: readonly string[];
  /** The condition that `recordAllKeys` has copied the keys. */
  readonly #hasAll: string;

  constructor(connection: Connection, name: string, key: ParentKey) {
    this.key = key;
    this.#connection = connection;
    this.#name = name;
    this.#parent = `main.${quoteName(key.parent)}`;
    this.#columns = key.columns.map(quoteName);
    this.#own = key.columns.map((_, index) => `key_${index}`);
    this.#hasAll = `EXISTS (SELECT 1 FROM ${name} INDEXED BY ${name}_marker WHERE is_gone IS NULL)`;
  }

  addTriggers(references: readonly Reference[], pragma: KeyPragma): void {
    const name = this.#name;
    if (this.#exists(`${name}_inserted`)) {
      return;
    }
    this.#exec(`CREATE TEMP TABLE IF NOT EXISTS ${name} (${this.#own}, is_gone);
      CREATE INDEX IF NOT EXISTS temp.${name}_value ON ${name} (${this.#own.map((own) => `${own} COLLATE NOCASE`)});
      CREATE INDEX IF NOT EXISTS temp.${name}_marker ON ${name} (is_gone) WHERE is_gone IS NULL`);
    // The first comparison can use the index, and the second has the collation of the parent's column.
    const isNew = this.#all((column, own) => `${own} = +NEW.${column} COLLATE NOCASE AND NEW.${column} = +${own}`);
    const checks = references.map((reference) => {
      // Without an action, SQLite too lets REPLACE keep the children.
      const isLost = reference.onDelete === 'NO ACTION' ? `${isNew} AND is_gone` : isNew;
      const message = (pragma === 'on' ? missedCascade : anotherParent)(this.key.parent, reference.table);
      return `${raise(message)} WHERE CASE WHEN EXISTS (SELECT 1 FROM ${name} WHERE ${isLost})
        THEN ${this.#isReferenced('NEW', reference)} END;`;
    });
    const onAdded = `${checks.join('')} DELETE FROM ${name} WHERE ${isNew};
      INSERT INTO ${name} SELECT ${this.#valuesOf('NEW')}, 0 WHERE ${this.#hasAll};`;
    const onRemoved = pragma === 'off' ? '' : `INSERT INTO ${name} VALUES (${this.#valuesOf('OLD')}, 1);`;
    const isChanged = `(${this.#valuesOf('OLD')}) IS NOT (${this.#valuesOf('NEW')})`;
    const refuseCascades = (action: 'onDelete' | 'onUpdate'): string =>
      references
        .filter((reference) => pragma === 'on' && CASCADING_ACTIONS.has(reference[action]))
        .map((each) => `${raise(missedCascade(this.key.parent, each.table))} WHERE ${this.#isReferenced('OLD', each)};`)
        .join('');
    this.#addTrigger('inserted', 'AFTER INSERT', '1', onAdded);
    this.#addTrigger('updated', 'AFTER UPDATE', isChanged, onAdded + onRemoved);
    this.#addTrigger('deleted', 'AFTER DELETE', '1', onRemoved);
    this.#addTrigger('updating', 'BEFORE UPDATE', isChanged, refuseCascades('onUpdate'));
    this.#addTrigger('deleting', 'BEFORE DELETE', '1', refuseCascades('onDelete'));
  }

  /** REPLACE fires no trigger for the rows that it deletes, so before it runs, every key counts as possibly removed. */
  recordAllKeys(): void {
    const name = this.#name;
    if (!this.#exists(`${name}_before_insert`)) {
      // In a trigger, these statements leave `last_insert_rowid()` and `changes()` as they are.
      const copy = `INSERT INTO ${name} SELECT ${this.#columns}, 0 FROM ${this.#parent};
        INSERT INTO ${name} (is_gone) VALUES (NULL);`;
      this.#addTrigger('before_insert', 'BEFORE INSERT', `NOT ${this.#hasAll}`, copy);
      this.#addTrigger('before_update', 'BEFORE UPDATE', `NOT ${this.#hasAll}`, copy);
    }
  }

  /** True if rows reference a value that has been removed. */
  hasOrphans({ table, columns }: Reference): boolean {
    this.#keepOnlyRemoved();
    const query = `SELECT 1 FROM main.${quoteName(table)}
      WHERE (${columns.map(quoteName)}) IN (SELECT ${this.#own} FROM temp.${this.#name})`;
    return this.#exists(this.#name) && this.#connection.database.prepare(query).get() !== undefined;
  }

  dropTriggers(): void {
    if (this.#exists(`${this.#name}_inserted`)) {
      this.#keepOnlyRemoved();
      this.#dropAll('trigger');
    }
  }

  drop(): void {
    this.#dropAll('trigger');
    this.#dropAll('table');
  }

  /** Undoes the copy of `recordAllKeys`, except for the values that the parent has lost since. */
  #keepOnlyRemoved(): void {
    const name = this.#name;
    const hasAll = this.#exists(name) && this.#connection.database.prepare(`SELECT 1 WHERE ${this.#hasAll}`).get();
    if (hasAll) {
      const isPresent = this.#all((column, own) => `parent.${column} = ${name}.${own}`);
      this.#exec(`DELETE FROM temp.${name}
        WHERE is_gone IS NULL OR EXISTS (SELECT 1 FROM ${this.#parent} AS parent WHERE ${isPresent})`);
    }
  }

  /** The condition that another row references a row of the parent. The join compares as a foreign key does. */
  #isReferenced(row: 'OLD' | 'NEW', { table, columns }: Reference): string {
    const joins = this.#columns.map(
      (column, index) =>
        `parent.${column} = ${row}.${column} AND parent.${column} = child.${quoteName(columns[index])}`,
    );
    if (foldName(table) === this.key.parent) {
      joins.push(`(${this.#valuesOf('child')}) IS NOT (${this.#valuesOf('parent')})`);
    }
    return `EXISTS (SELECT 1 FROM ${this.#parent} AS parent, main.${quoteName(table)} AS child
      WHERE ${joins.join(' AND ')})`;
  }

  #all(condition: (column: string, own: string | undefined) => string): string {
    return this.#columns.map((column, index) => condition(column, this.#own[index])).join(' AND ');
  }

  #valuesOf(row: string): string {
    return this.#columns.map((column) => `${row}.${column}`).join(', ');
  }

  #addTrigger(suffix: string, event: string, condition: string, body: string): void {
    if (body !== '') {
      const name = `${this.#name}_${suffix}`;
      this.#exec(`CREATE TEMP TRIGGER ${name} ${event} ON ${this.#parent} WHEN ${condition} BEGIN ${body} END`);
    }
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
