/** Generates statements that change or read rows. Each `?` gets a value later. */
import type { Relation } from './plain-file.ts';
import { CONFLICT_ACTIONS, type Terms } from './terms.ts';

const SCHEMA_PRAGMAS = ['table_info', 'table_xinfo', 'index_list', 'foreign_key_list'];
const CHECK_PRAGMAS = ['foreign_key_check', 'integrity_check'];
const FTS5_SETTINGS = ["'merge', 4", "'automerge', 2", "'pgsz', 64", "'pgsz', 1000", "'secure-delete', 1"];

/** A value that spans hundreds of pages. */
const LARGE_VALUE_BYTES = 1_200_000;

export function rowChange(terms: Terms): string {
  const { random } = terms;
  const relation = terms.relation();
  const name = terms.spelling(relation.name);
  if (relation.kind.startsWith('rtree') && random.chance(0.6)) {
    const box = `i + ${random.below(200)}, i % 17, i % 17 + ${random.below(9)}, ?`;
    return `${withNumbers(random.integer(1, 150))} REPLACE INTO ${name} SELECT ${box} FROM n`;
  }
  if (isFullText(relation) && random.chance(0.25)) {
    return relation.kind === 'fts5' && random.chance(0.6)
      ? `INSERT INTO ${name} (${relation.name}, rank) VALUES (${random.pick(FTS5_SETTINGS)})`
      : `INSERT INTO ${name} (${relation.name}) VALUES ('${random.pick(['optimize', 'rebuild', 'integrity-check'])}')`;
  }
  const where = terms.maybe(0.9, ` WHERE ${terms.condition(filterColumns(relation))}`);
  return terms.oneOf(
    [10, () => insert(terms, relation)],
    [4, () => update(terms, relation)],
    [2, () => `DELETE FROM ${name}${where}${returning(terms, relation)}`],
    [
      1,
      () =>
        random.pick([
          `UPDATE sqlite_sequence SET seq = seq + 5 WHERE name = '${relation.name}'`,
          'PRAGMA incremental_vacuum',
        ]),
    ],
    [1, () => largeValueChange(terms, relation)],
  );
}

/**
 * Changes how a full-text index ranks its rows. It must not be rolled back, because the connection would keep the
 * setting: FTS5 does not discard its cached `rank` on a rollback.
 */
export function rankChange(terms: Terms): string {
  const { name } = terms.relation('fts5');
  return `INSERT INTO ${name} (${name}, rank) VALUES ('rank', '${terms.random.pick(['bm25(9, 1)', 'bm25(1, 9)'])}')`;
}

export function query(terms: Terms): string {
  const { random } = terms;
  const relation = terms.relation();
  const { name, columns, kind } = relation;
  if (isFullText(relation)) {
    const rank = kind === 'fts5' ? 'rank' : `offsets(${name})`;
    const words = random.pick(['apple', 'pear OR plum', 'app*', 'end', '1']);
    return `SELECT rowid, ${rank} FROM ${name} WHERE ${name} MATCH '${words}'`;
  }
  return terms.oneOf(
    [3, () => `SELECT * FROM ${terms.spelling(name)}${terms.maybe(0.5, ` WHERE ${terms.condition(columns)}`)}`],
    [1, () => `SELECT count(*), total(length(${random.pick(columns)})) FROM ${name} WHERE ${random.pick(columns)} > ?`],
    [1, () => `PRAGMA ${random.pick([...SCHEMA_PRAGMAS, ...CHECK_PRAGMAS])}(${name})`],
    [1, () => `SELECT * FROM pragma_${random.pick(SCHEMA_PRAGMAS)}('${name}')`],
    [1, () => `PRAGMA ${random.pick(['index_info', 'index_xinfo'])}(${terms.name('index')})`],
    [1, () => `SELECT type, name, sql FROM sqlite_master WHERE tbl_name LIKE '${name}'`],
  );
}

function insert(terms: Terms, relation: Relation): string {
  const { random } = terms;
  const name = terms.spelling(relation.name);
  const targets = terms.some(relation.writable);
  const into = `INTO ${name} (${targets})`;
  const each = (make: (at: number) => string | number): string => targets.map((_, at) => make(at)).join();
  const action = random.pick(['NOTHING', `UPDATE SET ${targets[0]} = excluded.${random.pick(relation.columns)}`]);
  const upsert = relation.kind === 'table' ? terms.maybe(0.25, ` ON CONFLICT DO ${action}`) : '';
  const numbers = `SELECT ${each(() => random.pick(['i', 'i % 5', '?']))} FROM n`;
  const source = terms.relation('table');
  const copied = `SELECT ${each(() => random.pick(source.columns))} FROM ${source.name}`;
  return terms.oneOf(
    [5, () => `INSERT ${onConflict(terms)}${into} VALUES (${each(() => '?')})${upsert}${returning(terms, relation)}`],
    [1, () => `REPLACE ${into} VALUES (${each(() => terms.literal())}), (${each(() => terms.literal())})`],
    [1, () => `INSERT INTO ${name} DEFAULT VALUES${returning(terms, relation)}`],
    [2, () => `${withNumbers(random.integer(1, 40))} INSERT ${onConflict(terms)}${into} ${numbers}`],
    [1, () => `INSERT OR IGNORE ${into} ${copied} ORDER BY ${each((at) => at + 1)} LIMIT 20`],
  );
}

function update(terms: Terms, relation: Relation): string {
  const { random } = terms;
  const { name, columns, writable } = relation;
  if (random.chance(0.25)) {
    const source = `(SELECT count(*) AS n FROM ${terms.relation('table').name}) AS o`;
    const condition = terms.condition(filterColumns(relation).map((column) => `${name}.${column}`));
    return `UPDATE ${name} SET ${random.pick(writable)} = o.n FROM ${source} WHERE ${condition}`;
  }
  const assignments = terms
    .some(writable)
    .map((column) => `${column} = ${random.pick(['?', terms.expression(columns)])}`);
  const where = `WHERE ${terms.condition(filterColumns(relation))}`;
  return `UPDATE ${onConflict(terms)}${terms.spelling(name)} SET ${assignments} ${where}${returning(terms, relation)}`;
}

/** Large values slow down all later statements, so they are rarely written and often deleted. */
function largeValueChange({ random }: Terms, { name, writable }: Relation): string {
  const column = random.pick(writable);
  return random.chance(0.04)
    ? `UPDATE ${name} SET ${column} = zeroblob(${LARGE_VALUE_BYTES}) WHERE rowid = (SELECT max(rowid) FROM ${name})`
    : `DELETE FROM ${name} WHERE length(${column}) > 20000`;
}

function onConflict(terms: Terms): string {
  return terms.maybe(0.45, `OR ${terms.random.pick(CONFLICT_ACTIONS)} `);
}

function returning(terms: Terms, { kind, columns }: Relation): string {
  const returned = terms.random.pick(['*', terms.some(columns).join()]);
  return kind === 'table' ? terms.maybe(0.3, ` RETURNING ${returned}`) : '';
}

/** Defines the table `n`, whose column `i` counts from 1 to `count`. */
function withNumbers(count: number): string {
  return `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count})`;
}

function filterColumns(relation: Relation): readonly string[] {
  return isFullText(relation) ? ['rowid'] : relation.columns;
}

function isFullText({ kind }: Relation): boolean {
  return kind.startsWith('fts');
}
