/** The storage interface of the key-value store: ordered tables, implemented in memory and on LMDB. */

/**
 * The key of a row. Arrays are compared element by element. Strings must be latin1, so that they sort in byte order.
 */
export type TableKey = string | readonly (string | number)[];

export interface TableRange<Key extends TableKey> {
  /** The first key, inclusive. */
  readonly from?: Key;
  /** The end, exclusive. */
  readonly to?: Key;
  /** The maximum number of rows. */
  readonly limit?: number;
  /** Iterates in descending order. */
  readonly reverse?: boolean;
}

export interface ReadTable<Key extends TableKey, Value> {
  get(key: Key): Value | undefined;
  /** Counts rows without reading them. */
  count(range: Pick<TableRange<Key>, 'from' | 'to'>): number;
  /** Iterates in key order over the rows as of the call. Later writes are not visible. */
  range(range?: TableRange<Key>): IterableIterator<readonly [Key, Value]>;
}

export interface Table<Key extends TableKey, Value> extends ReadTable<Key, Value> {
  /** `value` must be plain data and must not be modified afterwards. */
  put(key: Key, value: Value): void;
  remove(key: Key): void;
}

export interface ReadTables {
  /** True if every read returns a new copy of the value, which the caller may keep. */
  readonly returnsCopies?: boolean;
  table<Key extends TableKey, Value>(name: string): ReadTable<Key, Value>;
}

export interface Tables {
  table<Key extends TableKey, Value>(name: string): Table<Key, Value>;
}
