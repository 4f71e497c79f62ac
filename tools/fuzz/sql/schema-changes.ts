/** Generates statements that create, alter and drop tables, indexes, views and triggers. */
import type { Relation } from './plain-file.ts';
import { CONFLICT_ACTIONS, type Terms } from './terms.ts';

const COLUMNS = ['a', 'b', 'c', 'd', 'e', 'f'];
const FOREIGN_KEY_ACTIONS = ['CASCADE', 'CASCADE', 'SET NULL', 'SET DEFAULT', 'RESTRICT', 'NO ACTION'];
const FTS5_OPTIONS = ['', ', tokenize = trigram', ', tokenize = porter', ", prefix = '2'", ', detail = column'];
const RAISE_ARGUMENTS = ["ABORT, 'no; END;'", "FAIL, 'f'", "ROLLBACK, 'r'", 'IGNORE'];

export function schemaChange(terms: Terms): string {
  const { random } = terms;
  const table = terms.relation('table');
  const { columns } = table;
  const name = terms.spelling(table.name);
  const others = columns.filter((column) => column !== 'id');
  const column = others.length > 0 ? random.pick(others) : 'a';
  const selected = random.pick(['*', terms.some(columns).join()]);
  return terms.oneOf(
    [4, () => createTable(terms)],
    [2, () => createVirtualTable(terms)],
    [3, () => createTrigger(terms)],
    [2, () => createIndex(terms, table)],
    [1, () => `CREATE VIEW ${terms.name('view')} AS SELECT ${selected} FROM ${table.name}`],
    [1, () => `CREATE TABLE ${terms.name('table')} AS SELECT * FROM ${name} ORDER BY ${columns}`],
    [1, () => `ALTER TABLE ${name} ADD COLUMN ${columnDefinition(terms, random.pick(COLUMNS), { earlier: columns })}`],
    [1, () => `ALTER TABLE ${name} DROP COLUMN ${column}`],
    [1, () => `ALTER TABLE ${name} RENAME COLUMN ${column} TO ${random.pick(COLUMNS)}`],
    [1, () => `ALTER TABLE ${name} RENAME TO ${terms.name('table')}`],
    [1, () => `ALTER TABLE ${terms.name('virtual')} RENAME TO ${terms.name('virtual')}`],
    [1, () => `DROP TABLE ${terms.maybe(0.5, 'IF EXISTS ')}${terms.name(random.pick(['table', 'virtual']))}`],
    [1, () => `DROP ${random.pick([`INDEX ${terms.name('index')}`, `VIEW ${terms.name('view')}`])}`],
    [2, () => `DROP TRIGGER IF EXISTS ${terms.name('trigger')}`],
    [1, () => `${random.pick(['ANALYZE', 'REINDEX'])} ${table.name}`],
  );
}

function createTable(terms: Terms): string {
  const { random } = terms;
  const isStrict = random.chance(0.15);
  const [key, ...keyOptions] = random.pick([
    ['id INTEGER PRIMARY KEY'],
    ['id INTEGER PRIMARY KEY AUTOINCREMENT'],
    ['id INTEGER PRIMARY KEY ON CONFLICT REPLACE'],
    [`id ${isStrict ? 'ANY' : 'TEXT'} PRIMARY KEY DESC`],
    [`id ${isStrict ? 'ANY' : ''} PRIMARY KEY`, 'WITHOUT ROWID'],
    ['id INTEGER UNIQUE'],
  ]);
  const names = COLUMNS.slice(0, random.integer(1, 4));
  const columns = names.map((name, at) => columnDefinition(terms, name, { earlier: names.slice(0, at), isStrict }));
  const options = isStrict ? [...keyOptions, 'STRICT'] : keyOptions;
  return `CREATE TABLE ${terms.maybe(0.3, 'IF NOT EXISTS ')}${terms.name('table')} (${key}, ${columns}) ${options}`;
}

function columnDefinition(
  terms: Terms,
  name: string,
  { earlier, isStrict = false }: { readonly earlier: readonly string[]; readonly isStrict?: boolean },
): string {
  const { random } = terms;
  const type = random.pick(isStrict ? ['ANY', 'ANY', 'TEXT'] : ['', 'INTEGER', 'TEXT', 'REAL', 'BLOB', 'NUMERIC']);
  if (earlier.length > 0 && random.chance(0.12)) {
    return `${name} ${type} AS (${terms.expression(earlier)}) ${random.pick(['STORED', 'VIRTUAL'])}`;
  }
  const onConflict = (): string => terms.maybe(0.4, ` ON CONFLICT ${random.pick(CONFLICT_ACTIONS)}`);
  const actions = `ON DELETE ${random.pick(FOREIGN_KEY_ACTIONS)} ON UPDATE ${random.pick(FOREIGN_KEY_ACTIONS)}`;
  const deferred = terms.maybe(0.25, ' DEFERRABLE INITIALLY DEFERRED');
  return [
    `${name} ${type}`,
    terms.maybe(0.12, ` UNIQUE${onConflict()}`),
    terms.maybe(0.08, ` NOT NULL${onConflict()}`),
    terms.maybe(0.3, ` DEFAULT ${terms.smallInteger()}`),
    terms.maybe(0.15, ` COLLATE ${random.pick(['NOCASE', 'RTRIM'])}`),
    terms.maybe(0.06, ` CHECK (${name} IS NOT ${terms.smallInteger()})`),
    terms.maybe(0.14, ` REFERENCES ${terms.relation('table').name}(id) ${actions}${deferred}`),
  ].join('');
}

function createVirtualTable(terms: Terms): string {
  const { random } = terms;
  const module = random.pick([
    `fts5(a, b${random.pick(FTS5_OPTIONS)})`,
    "fts5(a, b, content = '', contentless_delete = 1)",
    `${random.pick(['fts3', 'fts4'])}(a, b)`,
    `${random.pick(['rtree', 'rtree_i32'])}(id, a, b, +c)`,
  ]);
  return `CREATE VIRTUAL TABLE ${terms.name('virtual')} USING ${module}`;
}

function createIndex(terms: Terms, { name, columns }: Relation): string {
  const { random } = terms;
  const key = (): string =>
    random.chance(0.3) ? `(${random.pick(columns)} + ${random.below(9)})` : random.pick(columns);
  const keys = key() + terms.maybe(0.4, `, ${key()} DESC`);
  const where = terms.maybe(0.3, ` WHERE ${terms.condition(columns)}`);
  return `CREATE ${terms.maybe(0.25, 'UNIQUE ')}INDEX ${terms.name('index')} ON ${name} (${keys})${where}`;
}

function createTrigger(terms: Terms): string {
  const { random } = terms;
  const { name, kind, columns } = terms.relation('table', 'view');
  const event = random.pick(['INSERT', 'UPDATE', 'DELETE']);
  const row = columns.map((column) => `${event === 'DELETE' ? 'old' : 'new'}.${column}`);
  const time = kind === 'view' ? 'INSTEAD OF' : random.pick(['AFTER', 'AFTER', 'BEFORE']);
  const when = terms.maybe(0.4, ` WHEN ${terms.condition(row)}`);
  const steps = `${triggerStep(terms, row)}; ${terms.maybe(0.4, `${triggerStep(terms, row)}; `)}`;
  return `CREATE TRIGGER ${terms.name('trigger')} ${time} ${event} ON ${name}${when} BEGIN ${steps}END`;
}

/** @param row The columns of the row that has fired the trigger, such as `new.a`. */
function triggerStep(terms: Terms, row: readonly string[]): string {
  const { random } = terms;
  const { name, writable, columns } = terms.relation();
  const targets = terms.some(writable);
  const value = (): string => terms.expression(row, 1);
  const where = `WHERE ${random.pick(columns)} = ${random.pick(row)}`;
  return random.pick([
    `INSERT ${terms.maybe(0.6, 'OR IGNORE ')}INTO ${name} (${targets}) VALUES (${targets.map(value)})`,
    `UPDATE ${name} SET ${random.pick(writable)} = ${value()} ${where}`,
    `DELETE FROM ${name} ${where}`,
    `SELECT CASE WHEN ${random.pick(row)} = 7 THEN RAISE(${random.pick(RAISE_ARGUMENTS)}) END`,
  ]);
}
