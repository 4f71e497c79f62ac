/**
 * Writes a database in bbolt, etcd's storage format. The file is produced from start to end, and little of it is in
 * memory at a time. The meta pages come first but must point to the root page, so the whole layout is planned from the
 * sizes of the values before any value is read.
 */
import { KEYS_PER_STEP } from 'zlayer-coordination/store';
import { nextTurn } from '../system/timers.ts';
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

/** Rows that are sorted by key. They are created on demand, because there may be millions. */
interface Rows {
  readonly rowCount: number;
  key(index: number): Uint8Array;
  valueBytes(index: number): number;
}

export interface Bucket extends Rows {
  readonly name: string;
  /** Returns the value of a row. It is called once per row, in order. */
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
  /** The pages on each level of the bucket's tree, from the leaves to the root. */
  readonly levels: readonly (readonly PlannedPage[])[];
}

const FREE_LIST = 2;

export interface BoltFile {
  readonly bytes: number;
  /** The contents of the file, in chunks of complete pages. */
  readonly chunks: Iterable<Buffer>;
}

/** Plans a file with these buckets, which must be sorted by name. Their names and headers must fit into one page. */
export async function boltFile(buckets: readonly Bucket[]): Promise<BoltFile> {
  let nextId = FREE_LIST + 1;
  const allocate = (pageCount: number): number => {
    const firstId = nextId;
    nextId += pageCount;
    return firstId;
  };
  const planned: PlannedBucket[] = [];
  for (const bucket of buckets) {
    planned.push({ bucket, levels: await planBucket(bucket, allocate) });
  }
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
      const entryAt = (index: number) => ({ key: bucket.key(index), value: bucket.value(index) });
      yield leafPage(
        id,
        Array.from({ length: to - from }, (_, offset) => entryAt(from + offset)),
      );
    }
    for (const [below, pages] of branches.entries()) {
      for (const { id, from, to } of pages) {
        yield branchPage(id, levels[below]?.slice(from, to) ?? []);
      }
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

const EMPTY = new Uint8Array(0);

async function planBucket(bucket: Bucket, allocate: Allocate): Promise<PlannedBucket['levels']> {
  const leaves = await planLevel(bucket, allocate);
  const levels = [leaves];
  let top = leaves;
  while (top.length > 1) {
    const below = top;
    const key = (index: number): Uint8Array => below[index]?.firstKey ?? EMPTY;
    top = await planLevel({ rowCount: below.length, key, valueBytes: () => 0 }, allocate);
    levels.push(top);
  }
  return levels;
}

/**
 * Packs rows into pages, and yields to the event loop at intervals. An oversized row gets overflow pages. An empty
 * level still has one page.
 */
async function planLevel(rows: Rows, allocate: Allocate): Promise<PlannedPage[]> {
  const pages: PlannedPage[] = [];
  let from = 0;
  let bytes = 0;
  const finish = (to: number): void => {
    pages.push({ id: allocate(pageCountFor(bytes)), firstKey: from < to ? rows.key(from) : EMPTY, from, to });
    from = to;
    bytes = 0;
  };
  for (let index = 0; index < rows.rowCount; index += 1) {
    const rowBytes = elementBytes(rows.key(index).byteLength, rows.valueBytes(index));
    if (index > from && pageCountFor(bytes + rowBytes) > 1) {
      finish(index);
    }
    bytes += rowBytes;
    if ((index + 1) % KEYS_PER_STEP === 0) {
      await nextTurn();
    }
  }
  finish(rows.rowCount);
  return pages;
}
