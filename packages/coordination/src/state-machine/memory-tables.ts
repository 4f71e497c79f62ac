/** In-memory tables, stored in copy-on-write B+ trees so that range reads and snapshots see a fixed state. */
import sortedBtree from 'sorted-btree';
import type { Table, TableKey, TableRange, Tables } from '../core/tables.ts';

// The package is CommonJS. Node.js exposes its class as `.default`, whereas some bundlers unwrap it.
const BTree = sortedBtree.default ?? sortedBtree;
type Tree = InstanceType<typeof sortedBtree.default<TableKey, unknown>>;
type Row = readonly [key: TableKey, value: unknown];

/**
 * Consecutive rows of one table in a snapshot. The elements of all keys and values are flattened into `fields`, because
 * encoding a separate array for each key and each value takes twice as long. A length is `null` if the keys or values
 * are not arrays.
 */
export type TableChunk = readonly [
  table: string,
  keyLength: number | null,
  valueLength: number | null,
  fields: readonly unknown[],
];

const CHUNK_ROWS = 256;

export class MemoryTables implements Tables {
  readonly #trees = new Map<string, Tree>();

  /** Rebuilds the tables from the chunks of a snapshot. */
  static async from(chunks: AsyncIterable<TableChunk>): Promise<MemoryTables> {
    const tables = new MemoryTables();
    for await (const chunk of chunks) {
      const tree = tables.#tree(chunk[0]);
      for (const [key, value] of rowsOf(chunk)) {
        tree.set(key, value);
      }
    }
    return tables;
  }

  table<Key extends TableKey, Value>(name: string): Table<Key, Value> {
    const tree = this.#tree(name);
    return {
      // The casts are safe: a table returns the keys and values that were put into it.
      get: (key) => tree.get(key) as Value | undefined,
      count: (range) => countRows(tree, range),
      range: (range = {}) => scan(tree.clone(), range) as IterableIterator<readonly [Key, Value]>,
      put: (key, value) => void tree.set(key, value),
      remove: (key) => void tree.delete(key),
    };
  }

  /** Returns all rows as of this call; later writes are not visible. Equal contents produce equal chunks. */
  chunks(): IterableIterator<TableChunk> {
    return chunksOf([...this.#trees.keys()].sort().map((name) => [name, this.#tree(name).clone()]));
  }

  #tree(name: string): Tree {
    let tree = this.#trees.get(name);
    if (tree === undefined) {
      tree = new BTree<TableKey, unknown>(undefined, compareKeys);
      this.#trees.set(name, tree);
    }
    return tree;
  }
}

function countRows(tree: Tree, { from = tree.minKey(), to }: TableRange<TableKey>): number {
  const end = to ?? tree.maxKey();
  const isEmpty = from === undefined || end === undefined || compareKeys(from, end) > 0;
  if (isEmpty) {
    return 0;
  }
  const includesEnd = to === undefined;
  return tree.forRange(from, end, includesEnd);
}

function* scan(
  tree: Tree,
  { from, to, limit = Number.POSITIVE_INFINITY, reverse = false }: TableRange<TableKey>,
): IterableIterator<Row> {
  const isBeyond = reverse
    ? (key: TableKey) => from !== undefined && compareKeys(key, from) < 0
    : (key: TableKey) => to !== undefined && compareKeys(key, to) >= 0;
  let count = 0;
  const skipsFirst = to !== undefined;
  const rows = reverse ? tree.entriesReversed(to, undefined, skipsFirst) : tree.entries(from);
  for (const row of rows) {
    if (count >= limit || isBeyond(row[0])) {
      return;
    }
    count += 1;
    yield row;
  }
}

function* chunksOf(trees: readonly (readonly [string, Tree])[]): IterableIterator<TableChunk> {
  for (const [name, tree] of trees) {
    let rows: Row[] = [];
    for (const row of tree.entries()) {
      const [first = row] = rows;
      // All values of a chunk must have the same length. They can differ within a table: a lease's row has an extra
      // field once its remaining time has been recorded.
      if (rows.length === CHUNK_ROWS || lengthOf(row[1]) !== lengthOf(first[1])) {
        yield chunkOf(name, rows);
        rows = [];
      }
      rows.push(row);
    }
    if (rows.length > 0) {
      yield chunkOf(name, rows);
    }
  }
}

/** All rows of a chunk have the same shape, so the first row determines the lengths. */
function chunkOf(name: string, rows: readonly Row[]): TableChunk {
  const [key, value] = rows[0] ?? [];
  return [name, lengthOf(key), lengthOf(value), rows.flat(2)];
}

function lengthOf(item: unknown): number | null {
  return Array.isArray(item) ? item.length : null;
}

function* rowsOf([, keyLength, valueLength, fields]: TableChunk): IterableIterator<Row> {
  let offset = 0;
  const take = (length: number | null): unknown => {
    const from = offset;
    offset += length ?? 1;
    return length === null ? fields[from] : fields.slice(from, offset);
  };
  while (offset < fields.length) {
    // Safe: `chunkOf` wrote the key first.
    yield [take(keyLength) as TableKey, take(valueLength)];
  }
}

/** Compares two keys of one table, which are either both strings or both arrays. */
function compareKeys(left: TableKey, right: TableKey): number {
  if (typeof left === 'string' || typeof right === 'string') {
    if (left < right) {
      return -1;
    }
    return left > right ? 1 : 0;
  }
  // An index loop instead of an iterator, because this is the hottest function of the in-memory store.
  for (let index = 0; index < left.length; index += 1) {
    const [part, other] = [left[index], right[index]];
    if (part === undefined || other === undefined || part > other) {
      return 1;
    }
    if (part < other) {
      return -1;
    }
  }
  return left.length - right.length;
}
