/**
 * Finds a key that a transaction changes twice, in O(n log n) steps for each level of nesting.
 *
 * The sorted keys of the puts are the leaves of a segment tree, in which node `i` has the children `2i` and `2i + 1`. A put
 * is represented by its leaf and the ancestors of that leaf. A delete is represented by the roots of the subtrees that make
 * up its range. A delete therefore includes the key of a put if and only if the two have a node in common.
 */
import { CoordinationError } from '../errors.ts';
import type { Operation, TransactionRequest } from './requests.ts';
import { type KeyText, keyText, type Span, spanOf } from './rows.ts';

/**
 * Checks that a transaction changes no key twice. As in etcd, deletes may overlap, and so may the two branches of a
 * nested transaction. Unlike etcd, this also rejects a nested transaction that deletes a key that an earlier nested
 * transaction has put.
 * @throws CoordinationError `DUPLICATE_KEY`
 */
export function checkKeysChangeOnce({ success, failure }: TransactionRequest): void {
  for (const branch of [success, failure]) {
    const writes = collectWrites(branch, []);
    if (writes.length > 1) {
      new DuplicateFinder(writes).checkBranch(branch);
    }
  }
}

type Write = Extract<Operation, { readonly type: 'put' | 'delete' }>;

/** Appends the puts and deletes to `writes`, including those of both branches of nested transactions. */
export function collectWrites(operations: readonly Operation[], writes: Write[]): Write[] {
  for (const operation of operations) {
    if (operation.type === 'transaction') {
      collectWrites(operation.success, writes);
      collectWrites(operation.failure, writes);
    } else if (operation.type !== 'range') {
      writes.push(operation);
    }
  }
  return writes;
}

interface IndexedWrite {
  /** The key of a put, or null for a delete. */
  readonly key: KeyText | null;
  /** The tree nodes that represent the write. For a put, the first node is its leaf. */
  readonly nodes: readonly number[];
}

class DuplicateFinder {
  readonly #writes: readonly IndexedWrite[];
  /** The position in `#writes` of the next write to visit. */
  #next = 0;
  /**
   * For each tree node, the position in `#writes` of the last visited write that has this node, or -1. Puts and deletes
   * are tracked separately.
   */
  readonly #latest: Readonly<Record<Write['type'], number[]>>;

  constructor(writes: readonly Write[]) {
    const targets = writes.map((write) => (write.type === 'put' ? keyText(write.key) : spanOf(write)));
    const keys = targets.filter((target) => typeof target === 'string').sort();
    this.#writes = targets.map((target) =>
      typeof target === 'string'
        ? { key: target, nodes: nodesOfKey(keys, target) }
        : { key: null, nodes: nodesOfSpan(keys, target) },
    );
    this.#latest = { put: new Array(2 * keys.length).fill(-1), delete: new Array(2 * keys.length).fill(-1) };
  }

  /**
   * Throws `DUPLICATE_KEY` if the operations change a key twice. Do not reorder the checks: the error is the result of
   * a log entry, so every release must name the same key if there are several duplicates.
   */
  checkBranch(operations: readonly Operation[]): void {
    const start = this.#next;
    for (const operation of operations) {
      const writeCount = collectWrites([operation], []).length;
      const own = this.#writes.slice(this.#next, this.#next + writeCount);
      const key = this.#findRepeatedPut(own, start) ?? this.#findDeletedPut(own, start);
      if (operation.type === 'transaction') {
        this.checkBranch(operation.success);
        this.checkBranch(operation.failure);
      } else if (operation.type !== 'range') {
        for (const node of own[0]?.nodes ?? []) {
          this.#latest[operation.type][node] = this.#next;
        }
        this.#next += 1;
      }
      if (key !== null) {
        throw new CoordinationError(
          'DUPLICATE_KEY',
          `the transaction would change the key ${JSON.stringify(key)} twice`,
        );
      }
    }
  }

  /** Returns the first key that `own` puts, and that has been put or deleted since the position `start`. */
  #findRepeatedPut(own: readonly IndexedWrite[], start: number): KeyText | null {
    const isChanged = (nodes: readonly number[]): boolean =>
      isUsedSince(this.#latest.put, nodes.slice(0, 1), start) || isUsedSince(this.#latest.delete, nodes, start);
    return own.find(({ key, nodes }) => key !== null && isChanged(nodes))?.key ?? null;
  }

  /** Returns the first key that has been put since the position `start`, and that `own` deletes. */
  #findDeletedPut(own: readonly IndexedWrite[], start: number): KeyText | null {
    const deletes = own.filter(({ key, nodes }) => key === null && isUsedSince(this.#latest.put, nodes, start));
    if (deletes.length === 0) {
      return null;
    }
    const deleted = new Set(deletes.flatMap(({ nodes }) => nodes));
    const earlier = this.#writes.slice(start, this.#next);
    const deletedPut = earlier.find(({ key, nodes }) => key !== null && nodes.some((node) => deleted.has(node)));
    return deletedPut?.key ?? null;
  }
}

function isUsedSince(latest: readonly number[], nodes: readonly number[], start: number): boolean {
  return nodes.some((node) => (latest[node] ?? -1) >= start);
}

function nodesOfKey(keys: readonly KeyText[], key: KeyText): number[] {
  const nodes: number[] = [];
  for (let node = leafOf(keys, key); node > 0; node = parentOf(node)) {
    nodes.push(node);
  }
  return nodes;
}

function nodesOfSpan(keys: readonly KeyText[], { from, to }: Span): number[] {
  const nodes: number[] = [];
  let low = leafOf(keys, from);
  let high = to === null ? 2 * keys.length : leafOf(keys, to);
  // Climb the tree with the range `[low, high)`. A node at either end is taken if its sibling is outside the range.
  while (low < high) {
    if (isRightChild(low)) {
      nodes.push(low);
    }
    if (isRightChild(high)) {
      nodes.push(high - 1);
    }
    low = parentOf(low + 1);
    high = parentOf(high);
  }
  return nodes;
}

function parentOf(node: number): number {
  return node >> 1;
}

function isRightChild(node: number): boolean {
  return node % 2 === 1;
}

/** Returns the leaf of the first of the sorted `keys` that is not below `key`. The leaves begin at `keys.length`. */
function leafOf(keys: readonly KeyText[], key: KeyText): number {
  let low = 0;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((keys[middle] ?? key) < key) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return keys.length + low;
}
