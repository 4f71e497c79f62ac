/** The tables and indexes that a release declares. */

import { checkOptions, describeValue, POSITIVE } from 'zlayer-consensus/toolkit';
import { tablePrefix } from '../rows/state-key.ts';
import { type DeclaredDefault, declareDefault, type FieldDefault, sortedDefaults } from './defaults.ts';
import { type Index, type IndexIdentity, indexOf, labelOf, type Order } from './keys.ts';
import type { Declarations, IndexVersions, KeyFields, TableDeclaration } from './types.ts';

export interface DeclaredIndex extends Index {
  /** `Infinity` if no version removes the index. */
  readonly untilVersion: number;
}

export interface DeclaredTable extends Order {
  readonly indexes: readonly DeclaredIndex[];
  readonly defaults: readonly DeclaredDefault[];
}

/** An index of a table that has no name yet. */
type UnnamedIndex = Pick<DeclaredIndex, 'kind' | 'name' | 'fields' | 'sinceVersion' | 'untilVersion'>;

/** What the calls on `table()` have declared. */
interface Given {
  readonly fields: readonly string[];
  readonly indexes: readonly UnnamedIndex[];
  readonly defaults: readonly DeclaredDefault[];
}

const TABLE_NAME = /^[^$/,][^/,]*$/;
const declared = new WeakMap<object, Given>();

/**
 * Begins the declaration of a table for `tableBuilder`. `key` names the fields of the primary key, which must be strings
 * or numbers, and can never change. Each method throws a `TypeError` for an invalid argument.
 *
 * @example
 * ```ts
 * interface Account { tenant: string; id: string; email: string; cents: number }
 * const accounts = table<Account>().key('tenant', 'id').unique('email', ['tenant', 'email']);
 * ```
 */
export function table<Row extends object>(): {
  key<const Key extends KeyFields<Row>>(...fields: Key): TableDeclaration<Row, Key, unknown>;
} {
  // Safe: the type parameters exist only for the callers.
  return { key: (...fields) => declare({ fields: checkedFields(fields), indexes: [], defaults: [] }) as never };
}

function declare(given: Given): object {
  const { fields, indexes, defaults } = given;
  const adding =
    (kind: Index['kind']) =>
    (name: string, indexed: string[], versions: IndexVersions = {}): object => {
      checkOptions(kind, versions, { sinceVersion: POSITIVE, untilVersion: POSITIVE });
      const { sinceVersion = 1, untilVersion = Number.POSITIVE_INFINITY } = versions;
      if (typeof name !== 'string' || indexes.some((index) => index.name === name)) {
        throw new TypeError(`each index of a table needs a name of its own, not ${describeValue(name)}`);
      }
      if (untilVersion <= sinceVersion) {
        throw new TypeError(`the untilVersion of the index '${name}' must be above its sinceVersion`);
      }
      const index = { kind, name, fields: checkedFields(indexed), sinceVersion, untilVersion };
      return declare({ ...given, indexes: [...indexes, index] });
    };
  const field = (name: unknown, options: Parameters<typeof declareDefault>[1]): object => {
    const added = declareDefault(name, options, [...fields, ...defaults.map((each) => each.field)]);
    return declare({ ...given, defaults: [...defaults, added] });
  };
  const declaration = { index: adding('index'), unique: adding('unique'), field };
  declared.set(declaration, given);
  return declaration;
}

function checkedFields(fields: readonly string[]): string[] {
  const areDistinct = Array.isArray(fields) && fields.length > 0 && new Set(fields).size === fields.length;
  if (!areDistinct || !fields.every((field) => typeof field === 'string' && !field.includes(','))) {
    throw new TypeError(`a key or an index needs an array of different field names, not ${describeValue(fields)}`);
  }
  return [...fields];
}

export class Schema {
  readonly tables: ReadonlyMap<string, DeclaredTable>;
  /** The indexes of all versions by ID, in the order of their IDs. */
  readonly indexes: ReadonlyMap<string, DeclaredIndex>;
  /** The defaults of all versions, sorted. */
  readonly defaults: readonly FieldDefault[];
  /** The tables that `$table` may open. */
  readonly undeclared: ReadonlySet<string>;

  /** @throws TypeError if a declaration or a name is invalid */
  constructor(tables: Declarations, undeclared: readonly string[] = []) {
    const all = Object.entries(tables).map(([name, declaration]) => tableOf(name, declaration));
    this.tables = new Map(all.map((each) => [each.table, each]));
    const indexes = new Map<string, DeclaredIndex>();
    for (const index of all.flatMap((each) => each.indexes).sort(byId)) {
      const twin = indexes.get(index.id);
      if (twin !== undefined) {
        throw new TypeError(`${labelOf(twin)} and ${labelOf(index)} are the same index`);
      }
      indexes.set(index.id, index);
    }
    this.indexes = indexes;
    this.defaults = sortedDefaults(
      all.flatMap(({ table, defaults }) =>
        defaults.map(({ field, value, sinceVersion }) => ({ table, field, value, sinceVersion })),
      ),
    );
    this.undeclared = new Set(undeclared);
  }

  indexesAt(version: number): DeclaredIndex[] {
    return [...this.indexes.values()].filter((index) => index.sinceVersion <= version && version < index.untilVersion);
  }

  defaultsAt(version: number): FieldDefault[] {
    return this.defaults.filter(({ sinceVersion }) => sinceVersion <= version);
  }

  /** The request versions that add a default, or add or remove an index, in ascending order. */
  versions(): number[] {
    const all = [...this.indexes.values()].flatMap((index) => [index.sinceVersion, index.untilVersion]);
    all.push(...this.defaults.map(({ sinceVersion }) => sinceVersion));
    return [...new Set(all)].filter((version) => version > 1 && Number.isFinite(version)).sort((a, b) => a - b);
  }
}

/** Orders indexes in a way that depends neither on the order of the declarations nor on a locale. */
export function byId(one: Index, other: Index): number {
  return Number(one.id > other.id) - Number(one.id < other.id);
}

function tableOf(name: string, declaration: object): DeclaredTable {
  const given = declared.get(declaration);
  if (given === undefined) {
    throw new TypeError(`the table '${name}' must be the result of table().key(), not ${describeValue(declaration)}`);
  }
  if (!TABLE_NAME.test(name) || name === '__proto__') {
    throw new TypeError(`'${name}' is not a valid table name: it must not begin with $, or contain / or a comma`);
  }
  const indexes = given.indexes.map((index) => ({
    ...indexOf({ ...index, table: name, ...defaultsIn(index, given.defaults) }, index.name),
    untilVersion: index.untilVersion,
  }));
  const { fields, defaults } = given;
  return { kind: 'key', table: name, name: null, fields, prefix: tablePrefix(name), indexes, defaults };
}

/** @throws TypeError if a default would change the values of rows that the index already has */
function defaultsIn(index: UnnamedIndex, all: readonly DeclaredDefault[]): Pick<IndexIdentity, 'defaults'> {
  const defaults = index.fields.map((name) => {
    const found = all.find(
      ({ field, value, sinceVersion }) => field === name && value !== null && sinceVersion < index.untilVersion,
    );
    if (found !== undefined && found.sinceVersion > index.sinceVersion) {
      const advice = `give it that untilVersion, and add another index with sinceVersion ${found.sinceVersion}`;
      throw new TypeError(
        `the index '${index.name}' is older than the default of '${name}' in version ${found.sinceVersion}: ${advice}`,
      );
    }
    return found?.value ?? null;
  });
  return defaults.every((value) => value === null) ? {} : { defaults };
}
