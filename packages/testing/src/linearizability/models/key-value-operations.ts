/** The inputs and outputs of the key-value model, and how its histories are partitioned. */

import { groupByKey, type Partition } from '../model.ts';
import type { Operation } from '../operation.ts';
import type { Scalar } from './scalar.ts';

/** An operation on a key-value store. A `null` value always means that the key does not exist. */
export type KeyValueInput =
  | {
      readonly type: 'get';
      readonly key: string;
      /** Set if the checker has derived this read from a `list`: the prefix of that list, followed by `*`. */
      readonly listed?: string;
    }
  | { readonly type: 'put'; readonly key: string; readonly value: Scalar }
  | { readonly type: 'delete'; readonly key: string }
  | { readonly type: 'cas'; readonly key: string; readonly from: Scalar; readonly to: Scalar }
  /** Reads all keys that start with `prefix`, and their values, atomically. */
  | { readonly type: 'list'; readonly prefix: string };

/** The output of a list: key-value pairs in any order. */
export type ListedEntries = readonly (readonly [string, Scalar])[];

/**
 * The output of an operation:
 * - `get`: the value.
 * - `list`: the entries.
 * - `cas`: whether the value was replaced.
 * - `delete`: whether the key existed, or `null` if the service does not report that.
 * - `put`: ignored.
 */
export type KeyValueOutput = Scalar | ListedEntries;

type KeyValueOperation = Operation<KeyValueInput, KeyValueOutput>;
type KeyValuePartition = Partition<KeyValueInput, KeyValueOutput>;

/**
 * `weakenLists` splits each list into one read per key. If that could produce more reads than this, it yields nothing,
 * and only the whole partition is checked.
 */
const WEAKENED_READS_MAX = 2_000_000;

/**
 * Gives each key its own partition. Keys that are covered by the same list, or by overlapping lists, share a partition.
 */
export function partitionKeys(operations: readonly KeyValueOperation[]): readonly KeyValuePartition[] {
  const groups = new Groups();
  const keys = new Set(operations.flatMap((operation) => keysOf(operation)));
  const prefixes = new Set(operations.flatMap(({ input }) => (input.type === 'list' ? [input.prefix] : [])));
  for (const prefix of prefixes) {
    for (const key of keys) {
      if (key.startsWith(prefix)) {
        groups.join(`list ${prefix}`, `key ${key}`);
      }
    }
  }
  // A wrong output may contain keys outside the prefix. Keep them with the list, so that the error is detected.
  for (const operation of operations) {
    if (operation.input.type !== 'list') {
      continue;
    }
    for (const key of keysOf(operation)) {
      groups.join(`list ${operation.input.prefix}`, `key ${key}`);
    }
  }
  const partitions = groupByKey(operations, (input) =>
    groups.rootOf(input.type === 'list' ? `list ${input.prefix}` : `key ${input.key}`),
  );
  return partitions.map((partition) => ({ ...partition, name: nameOf(partition.operations) }));
}

/** Yields a history for each key: its own operations, plus a read for every list that covers it. */
export function* weakenLists({ operations }: KeyValuePartition): Generator<KeyValuePartition> {
  const keys = new Set(operations.flatMap((operation) => keysOf(operation)));
  const lists = operations.filter(({ input }) => input.type === 'list');
  if (lists.length === 0 || keys.size * lists.length > WEAKENED_READS_MAX) {
    return;
  }
  for (const key of keys) {
    const ofKey = operations.flatMap((operation) => readOfKey(operation, key));
    yield { name: `key ${JSON.stringify(key)}`, operations: ofKey };
  }
}

function readOfKey(operation: KeyValueOperation, key: string): readonly KeyValueOperation[] {
  const { input } = operation;
  if (input.type !== 'list') {
    return input.key === key ? [operation] : [];
  }
  const entries = entriesOf(operation);
  if (operation.type !== 'ok' || entries === null || !key.startsWith(input.prefix)) {
    return [];
  }
  const value: Scalar = entries.get(key) ?? null;
  return [{ ...operation, input: { type: 'get', key, listed: `${input.prefix}*` }, output: value }];
}

function keysOf(operation: KeyValueOperation): readonly string[] {
  if (operation.input.type !== 'list') {
    return [operation.input.key];
  }
  return [...(entriesOf(operation)?.keys() ?? [])];
}

function entriesOf(operation: KeyValueOperation): ReadonlyMap<string, Scalar> | null {
  return operation.type === 'ok' && Array.isArray(operation.output) ? new Map(operation.output) : null;
}

function nameOf(operations: readonly KeyValueOperation[]): string {
  const prefixes = new Set(operations.flatMap(({ input }) => (input.type === 'list' ? [input.prefix] : [])));
  if (prefixes.size > 0) {
    return `keys listed as ${[...prefixes].map((prefix) => `${prefix}*`).join(', ')}`;
  }
  return operations[0] === undefined ? 'no key' : `key ${JSON.stringify(keysOf(operations[0])[0])}`;
}

/** A union-find structure over names. */
class Groups {
  readonly #parents = new Map<string, string>();

  rootOf(name: string): string {
    let root = name;
    for (let parent = this.#parents.get(root); parent !== undefined; parent = this.#parents.get(root)) {
      root = parent;
    }
    if (root !== name) {
      this.#parents.set(name, root);
    }
    return root;
  }

  join(first: string, second: string): void {
    const [a, b] = [this.rootOf(first), this.rootOf(second)];
    if (a !== b) {
      this.#parents.set(b, a);
    }
  }
}
