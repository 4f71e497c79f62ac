/**
 * Writes a bbolt database sequentially, with little of it in memory. The meta pages come first and point to the root,
 * so the layout is planned from the value sizes before any value is read.
 */
import {
  branchPage,
  bucketHeader,
  elementBytes,
  freeListPage,
  leafPage,
  metaPage,
  PAGE_BYTES,
  pageCountFor,
} from './bolt-pages.ts';

export interface BucketEntry {
  readonly key: Uint8Array;
  readonly valueBytes: number;
}

export interface Bucket {
  readonly name: string;
  /** Sorted by key. */
  readonly entries: readonly BucketEntry[];
  /** Returns the value of `entries[index]`. Called once per entry, in order. */
  value(index: number): Uint8Array;
}

interface PlannedPage {
  readonly id: number;
  readonly firstKey: Uint8Array;
  /** The index range of the entries in a leaf, or of the children of a branch. */
  readonly from: number;
  readonly to: number;
}

interface PlannedBucket {
  readonly bucket: Bucket;
  /** Leaves first, the root last. */
  readonly levels: readonly (readonly PlannedPage[])[];
}

const FREE_LIST = 2;

export interface BoltFile {
  readonly bytes: number;
  /** Each chunk consists of complete pages. */
  readonly chunks: Iterable<Buffer>;
}

/** The buckets must be sorted by name and must fit into one root page. */
export function boltFile(buckets: readonly Bucket[]): BoltFile {
  let nextId = FREE_LIST + 1;
  const allocate = (pageCount: number): number => {
    nextId += pageCount;
    return nextId - pageCount;
  };
  const planned = buckets.map((bucket) => ({ bucket, levels: planBucket(bucket, allocate) }));
  const root = allocate(1);
  return { bytes: nextId * PAGE_BYTES, chunks: writePages(planned, root, nextId) };
}

function* writePages(planned: readonly PlannedBucket[], root: number, end: number): Generator<Buffer> {
  yield metaPage(0, { root, freeList: FREE_LIST, end });
  yield metaPage(1, { root, freeList: FREE_LIST, end });
  yield freeListPage(FREE_LIST);
  for (const { bucket, levels } of planned) {
    const [leaves = [], ...branches] = levels;
    for (const { id, from, to } of leaves) {
      const entries = bucket.entries.slice(from, to);
      yield leafPage(
        id,
        entries.map(({ key }, index) => ({ key, value: bucket.value(from + index) })),
      );
    }
    for (const [below, pages] of branches.entries()) {
      yield* pages.map(({ id, from, to }) => branchPage(id, levels[below]?.slice(from, to) ?? []));
    }
  }
  const headers = planned.map(({ bucket, levels }) => ({
    key: Buffer.from(bucket.name),
    value: bucketHeader(levels.at(-1)?.[0]?.id ?? 0),
    isBucket: true,
  }));
  yield leafPage(root, headers);
}

type Allocate = (pageCount: number) => number;

function planBucket({ entries }: Bucket, allocate: Allocate): PlannedBucket['levels'] {
  const leaves = planLevel(
    entries.map(({ key, valueBytes }) => ({ key, bytes: elementBytes(key.byteLength, valueBytes) })),
    allocate,
  );
  const levels = [leaves];
  for (let below = leaves; below.length > 1; below = levels.at(-1) ?? []) {
    levels.push(
      planLevel(
        below.map(({ firstKey }) => ({ key: firstKey, bytes: elementBytes(firstKey.byteLength) })),
        allocate,
      ),
    );
  }
  return levels;
}

/** Packs elements into pages. An oversized element gets overflow pages. An empty level still has one page. */
function planLevel(
  elements: readonly { readonly key: Uint8Array; readonly bytes: number }[],
  allocate: Allocate,
): PlannedPage[] {
  const pages: PlannedPage[] = [];
  let from = 0;
  let bytes = 0;
  const finish = (to: number): void => {
    pages.push({ id: allocate(pageCountFor(bytes)), firstKey: elements[from]?.key ?? new Uint8Array(0), from, to });
    from = to;
    bytes = 0;
  };
  for (const [index, element] of elements.entries()) {
    if (index > from && pageCountFor(bytes + element.bytes) > 1) {
      finish(index);
    }
    bytes += element.bytes;
  }
  finish(elements.length);
  return pages;
}
