/** The state in memory. */
import type { Table, TableKey, TableRange, Tables } from '../core/tables.ts';
import { type MemoryRow, SortedRows } from './sorted-rows.ts';

export class MemoryTables implements Tables {
  readonly #rows = new Map<string, SortedRows>();

  table<Key extends TableKey, Value>(name: string): Table<Key, Value> {
    const rows = this.#rows;
    const read = (): SortedRows => rows.get(name) ?? SortedRows.EMPTY;
    return {
      // Casts: keys and values are what was put into this table.
      get: (key) => read().get(key) as Value | undefined,
      range: (range?: TableRange<Key>) => read().range(range) as IterableIterator<readonly [Key, Value]>,
      put: (key, value) => void rows.set(name, read().with(key, value)),
      remove: (key) => void rows.set(name, read().without(key)),
    };
  }

  /** All rows as they are now, in pieces; later changes do not show. */
  parts(): IterableIterator<TablePart> {
    return partsOf([...this.#rows]);
  }

  /** Makes the tables again, from all parts in their order. */
  static async from(parts: AsyncIterable<TablePart>): Promise<MemoryTables> {
    const chunks = new Map<string, (readonly MemoryRow[])[]>();
    for await (const part of parts) {
      const all = chunks.get(part[0]) ?? [];
      all.push(rowsOf(part));
      chunks.set(part[0], all);
    }
    const tables = new MemoryTables();
    for (const [name, all] of chunks) {
      tables.#rows.set(name, new SortedRows(all));
    }
    return tables;
  }
}

/**
 * Neighbouring rows of a table, with the parts of their keys and values one after the other: to write a list for each key
 * and each value would take twice as long. `null` for what is no list.
 */
export type TablePart = readonly [
  table: string,
  keyLength: number | null,
  valueLength: number | null,
  fields: readonly unknown[],
];

function* partsOf(tables: readonly (readonly [string, SortedRows])[]): IterableIterator<TablePart> {
  for (const [name, { chunks }] of tables) {
    for (const rows of chunks) {
      const [[key, value] = ['', 0]] = rows;
      yield [name, lengthOf(key), lengthOf(value), rows.flat(2)];
    }
  }
}

/** All rows of a table are alike. */
function lengthOf(item: unknown): number | null {
  return Array.isArray(item) ? item.length : null;
}

function rowsOf([, keyLength, valueLength, fields]: TablePart): readonly MemoryRow[] {
  const rows: MemoryRow[] = [];
  let at = 0;
  const take = (length: number | null): unknown => {
    const from = at;
    at += length ?? 1;
    return length === null ? fields[from] : fields.slice(from, at);
  };
  // A cast: what comes first was the key.
  while (at < fields.length) {
    rows.push([take(keyLength) as TableKey, take(valueLength)]);
  }
  return rows;
}
