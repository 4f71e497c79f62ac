/** How an operator names tables, indexes and rows, on a running node and in a backup. */

import { BOOLEAN, checkOptions, type OptionRules, required, STRING } from 'zlayer-consensus/toolkit';

/** A declared table. */
export interface TableDescription {
  readonly name: string;
  /** The fields of the primary key. A backup does not show them for a table without rows. */
  readonly key: readonly string[];
  /** The indexes that can be read. */
  readonly indexes: readonly IndexDescription[];
}

/** An index of a table. */
export interface IndexDescription {
  /** `null` in a backup, which does not store it. */
  readonly name: string | null;
  readonly fields: readonly string[];
  readonly isUnique: boolean;
}

/** Selects rows of a table. Apart from `table` and `by`, the options are those of `range`. */
export interface RowsSelection {
  readonly table: string;
  /** The name of an index, or its fields with commas between them. Default: the primary key. */
  readonly by?: string | undefined;
  readonly prefix?: unknown;
  readonly from?: unknown;
  readonly to?: unknown;
  readonly startsWith?: string | undefined;
  readonly reverse?: boolean | undefined;
}

const SELECTION: OptionRules<RowsSelection> = {
  table: required(STRING),
  by: STRING,
  prefix: true,
  from: true,
  to: true,
  startsWith: STRING,
  reverse: BOOLEAN,
};

/** A selection whose names have been looked up. `index` is `null` for the primary key. */
interface Resolved {
  readonly table: TableDescription;
  readonly index: IndexDescription | null;
  readonly bounds: Omit<RowsSelection, 'table' | 'by'>;
}

/** @throws TypeError for an invalid option, and RangeError if the table or the index is not among `tables` */
export function resolveSelection(tables: readonly TableDescription[], selection: RowsSelection): Resolved {
  checkOptions('rows', selection, SELECTION);
  const { table: name, by, ...given } = selection;
  const table = tables.find((each) => each.name === name);
  if (table === undefined) {
    const names = tables.map((each) => each.name).join(', ') || 'none';
    throw new RangeError(`there is no table '${name}'; the tables are: ${names}`);
  }
  const bounds = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
  return { table, index: by === undefined ? null : indexIn(table, by), bounds };
}

function indexIn({ name, indexes }: TableDescription, by: string): IndexDescription {
  const index = indexes.find((each) => each.name === by) ?? indexes.find(({ fields }) => fields.join() === by);
  if (index !== undefined) {
    return index;
  }
  const names = indexes.map((each) => `'${each.name ?? each.fields.join()}'`).join(', ') || 'none';
  const hint = indexes.some((each) => each.name === null) ? ' A backup knows an index only by its fields.' : '';
  throw new RangeError(`'${name}' has no index '${by}' that is ready.${hint} Its indexes are: ${names}`);
}
