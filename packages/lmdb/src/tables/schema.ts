/** The tables and indexes that a release declares. */

import { checkOptions, describeValue, POSITIVE } from 'zlayer-consensus/toolkit';
import { tablePrefix } from '../rows/state-key.ts';
import { type Index, indexOf, labelOf, type Order } from './keys.ts';
import type { Declarations, IndexVersions, KeyFields, TableDeclaration } from './types.ts';

export interface DeclaredIndex extends Index {
  /** `Infinity` if no version removes the index. */
  readonly untilVersion: number;
}

export interface DeclaredTable extends Order {
  readonly indexes: readonly DeclaredIndex[];
}

/** An index of a table that has no name yet. */
type UnnamedIndex = Pick<DeclaredIndex, 'kind' | 'name' | 'fields' | 'sinceVersion' | 'untilVersion'>;

const TABLE_NAME = /^[^$/,][^/,]*$/;
const declared = new WeakMap<object, { readonly fields: string[]; readonly indexes: readonly UnnamedIndex[] }>();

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
  return { key: (...fields) => declare(checkedFields(fields), []) as never };
}

function declare(fields: string[], indexes: readonly UnnamedIndex[]): object {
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
      return declare(fields, [...indexes, { kind, name, fields: checkedFields(indexed), sinceVersion, untilVersion }]);
    };
  const declaration = { index: adding('index'), unique: adding('unique') };
  declared.set(declaration, { fields, indexes });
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
    this.undeclared = new Set(undeclared);
  }

  indexesAt(version: number): DeclaredIndex[] {
    return [...this.indexes.values()].filter((index) => index.sinceVersion <= version && version < index.untilVersion);
  }

  /** The request versions that add or remove an index, in ascending order. */
  versions(): number[] {
    const all = [...this.indexes.values()].flatMap((index) => [index.sinceVersion, index.untilVersion]);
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
    ...indexOf({ ...index, table: name }, index.name),
    untilVersion: index.untilVersion,
  }));
  return { kind: 'key', table: name, name: null, fields: given.fields, prefix: tablePrefix(name), indexes };
}
