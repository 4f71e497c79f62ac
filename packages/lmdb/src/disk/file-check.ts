/** Validates a database file with ordinary reads before LMDB maps it. LMDB assumes that its file is intact. */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { CorruptionError } from 'zlayer-consensus';
import { CORRUPTION_HINT } from 'zlayer-consensus/toolkit';

const DATA_FILE = 'data.mdb';

/**
 * The layout of the two meta pages:
 *
 * ```text
 *   each of the first two pages:    18  page type : u16       24  magic : u32    28  format : u32
 *         40  map size : u64        48  page size : u32       52  flags : u16
 *         88  root of the free list : u64   136  root : u64  144  last page : u64   152  transaction : u64
 * ```
 */
const META_PAGE = 0x08;
const MAGIC = 0xbeefc0de;
const FORMAT = 2;
const META_BYTES = 160;
/** The largest plausible map size. No machine can map more, so a larger value indicates corruption. */
const MAP_BYTES_MAX = 2n ** 48n;
const PAGE_SIZES = [4096, 8192, 16_384, 32_768, 65_536];

interface DataFileCheckOptions {
  /** Whether to check all tree pages, or only the first `PAGES_MAX`. Default `'first'`. */
  readonly pages?: 'all' | 'first';
}

/**
 * The number of tree pages that are checked on every open. It covers a small state completely, and keeps startup fast
 * on a slow disk.
 */
const PAGES_MAX = 1024;

/**
 * A partial check also ends once it has collected `REFERENCES_PER_PAGE * PAGES_MAX` page references. The first pages of
 * a large tree are all branches with over a hundred references each, so the check would otherwise take much longer than
 * for a small tree. A background scan of all rows (see `row-sums.ts`) reads the remaining pages later.
 */
const REFERENCES_PER_PAGE = 8;

/**
 * Checks the data file in `directory`. Resolves with false if there is no database yet.
 * @throws CorruptionError if the file is not a complete LMDB database
 */
export async function checkDataFile(
  directory: string,
  { pages = 'first' }: DataFileCheckOptions = {},
): Promise<boolean> {
  const path = join(directory, DATA_FILE);
  const file = await openIfExists(path);
  if (file === null) {
    return false;
  }
  try {
    const { size } = await file.stat();
    // The process may have crashed between creating the file and its first write. Nothing was acknowledged by then.
    if (size === 0) {
      return false;
    }
    const newest = await readNewestMeta(file);
    if (newest === null) {
      throw corrupt(path, 'its meta pages are invalid');
    }
    // In rare cases the file ends before its last page. That is valid if the missing pages are free, which only a check
    // of all pages can confirm.
    const hasAllPages = size >= (newest.lastPage + 1) * newest.pageSize;
    const pagesMax = hasAllPages && pages === 'first' ? PAGES_MAX : undefined;
    const problem = await findPageProblem(file, newest, pagesMax);
    if (problem !== null) {
      throw corrupt(path, problem);
    }
    return true;
  } finally {
    await file.close();
  }
}

async function openIfExists(path: string): Promise<FileHandle | null> {
  try {
    return await open(path, 'r');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return null;
    }
    throw error;
  }
}

/**
 * Returns the newer of the two meta pages, or `null` if they are invalid. Transactions write them alternately, so their
 * transaction IDs must be consecutive. Otherwise one is corrupt and the newer page is unknown; choosing the higher ID,
 * as LMDB does, could lose acknowledged data.
 */
async function readNewestMeta(file: FileHandle): Promise<Meta | null> {
  const even = await readMeta(file, 0);
  const odd = even === null ? null : await readMeta(file, even.pageSize);
  if (even === null || odd === null || odd.pageSize !== even.pageSize) {
    return null;
  }
  if (odd.flags !== even.flags) {
    return null;
  }
  const isNew = even.txn === 0n && odd.txn === 0n;
  const differByOne = odd.txn === even.txn + 1n || odd.txn === even.txn - 1n;
  const areConsecutive = even.txn % 2n === 0n && differByOne;
  if (!isNew && !areConsecutive) {
    return null;
  }
  // A corrupt ID can still happen to be consecutive, so compare each meta page's ID with the ID in its root page.
  const doRootsMatch = (await isRootOf(file, even)) && (await isRootOf(file, odd));
  if (!doRootsMatch) {
    return null;
  }
  return odd.txn > even.txn ? odd : even;
}

interface Meta extends PageRoots {
  readonly flags: number;
}

async function readMeta(file: FileHandle, position: number): Promise<Meta | null> {
  const bytes = Buffer.alloc(META_BYTES);
  const { bytesRead } = await file.read(bytes, 0, META_BYTES, position);
  if (bytesRead < META_BYTES || bytes.readUInt16LE(18) !== META_PAGE) {
    return null;
  }
  if (bytes.readUInt32LE(24) !== MAGIC || bytes.readUInt32LE(28) !== FORMAT) {
    return null;
  }
  const pageSize = bytes.readUInt32LE(48);
  const lastPage = bytes.readBigUInt64LE(144);
  const mapBytes = bytes.readBigUInt64LE(40);
  const isInMap = mapBytes <= MAP_BYTES_MAX && (lastPage + 1n) * BigInt(pageSize) <= mapBytes;
  if (!PAGE_SIZES.includes(pageSize) || !isInMap) {
    return null;
  }
  const roots = [88, 136].map((offset) => rootAt(bytes, offset));
  const flags = bytes.readUInt16LE(52);
  return { pageSize, lastPage: Number(lastPage), txn: bytes.readBigUInt64LE(152), roots, flags };
}

function rootAt(bytes: Buffer, offset: number): bigint | null {
  const root = bytes.readBigUInt64LE(offset);
  return root === NO_PAGE ? null : root;
}

function corrupt(path: string, problem: string): CorruptionError {
  return new CorruptionError(`${path} is corrupt: ${problem}; ${CORRUPTION_HINT}`);
}

/** The state of a file as described by a meta page. */
interface PageRoots {
  readonly pageSize: number;
  /** The last page that was ever used. The file may be shorter if its last pages are free. */
  readonly lastPage: number;
  readonly txn: bigint;
  /** The root pages of the free list and of the main database; `null` for an empty tree. */
  readonly roots: readonly (bigint | null)[];
}

/**
 * The layout of tree pages:
 *
 * ```text
 *   page:  0  page number : u64 | transaction : u64 | (unused) : u16   18  flags : u16   20  lower : u16 | upper : u16
 *         24  node offsets, relative to the end of the header : u16 ...
 *   node:  0  lo : u16 | hi : u16 | flags : u16 | key bytes : u16 | key | data
 *   overflow:    0  first page : u64 | transaction : u64 | pages : u64
 *   database:   40  root page : u64
 * ```
 *
 * In a branch, lo, hi and flags are the page number of a child; in a leaf, lo and hi are the length of the data.
 */
const HEADER_BYTES = 24;
const NODE_BYTES = 8;
const DATABASE_BYTES = 48;
const OVERFLOW_VALUE_BYTES = 24;
const NUMBER_BYTES = 8;

const BRANCH = 0x01;
const LEAF = 0x02;
const IS_OVERFLOW_VALUE = 0x01;
const IS_DATABASE = 0x02;

/** The root page number of an empty database. */
const NO_PAGE = 0xffff_ffff_ffff_ffffn;

/** A reference to `count` consecutive pages. */
interface Reference {
  readonly page: bigint;
  readonly count: bigint;
  /** The key bounds of a tree page, or `null` for the overflow pages of a large value. */
  readonly keys: KeyBounds | null;
}

/** The keys of a page must be ascending and within `[low, high)`. */
interface KeyBounds {
  /** True for the free list, whose keys are integers in native byte order. */
  readonly areNumbers: boolean;
  readonly low: Buffer | null;
  readonly high: Buffer | null;
}

const ANY_NUMBER: KeyBounds = Object.freeze({ areNumbers: true, low: null, high: null });
const ANY_BYTES: KeyBounds = Object.freeze({ areNumbers: false, low: null, high: null });

/**
 * Checks the pages of every tree breadth-first, up to `pagesMax` pages. The upper levels come first because a wrong key
 * there would silently hide an entire subtree. Overflow pages are not read, since values have their own checksums.
 * Resolves with a description of the first problem, or `null` if there is none.
 */
async function findPageProblem(
  file: FileHandle,
  { pageSize, lastPage, txn, roots }: PageRoots,
  pagesMax: number = Number.POSITIVE_INFINITY,
): Promise<string | null> {
  const { size } = await file.stat();
  const pageBytes = Buffer.allocUnsafeSlow(pageSize);
  const queue: Reference[] = roots.flatMap((page, position) => {
    const isFreeList = position === 0;
    const keys = isFreeList ? ANY_NUMBER : ANY_BYTES;
    return page === null ? [] : [{ page, count: 1n, keys }];
  });
  let pagesRead = 0;
  // The loop also visits the references that are appended to the queue.
  for (const { page, count, keys } of queue) {
    if (page + count > BigInt(lastPage) + 1n) {
      return `it refers to page ${page}, but has only ${lastPage + 1} pages`;
    }
    const end = Number(page + count) * pageSize;
    if (end > size) {
      return `it is truncated: it has ${size} bytes, but should have at least ${end}`;
    }
    if (keys === null) {
      continue;
    }
    if (pagesRead >= pagesMax || queue.length > REFERENCES_PER_PAGE * pagesMax) {
      return null;
    }
    if (pagesRead > lastPage) {
      return 'its page references form a cycle';
    }
    pagesRead += 1;
    await file.read(pageBytes, 0, pageSize, Number(page) * pageSize);
    const references = referencesOf(pageBytes, { page, txn, keys });
    if (references === null) {
      return `page ${page} is invalid`;
    }
    for (const reference of references) {
      queue.push(reference);
    }
  }
  return null;
}

/**
 * True if the root page of the main database was written by transaction `txn`. Every transaction writes a new root
 * page, which is not reused until two further transactions have committed.
 */
async function isRootOf(file: FileHandle, { pageSize, lastPage, txn, roots }: PageRoots): Promise<boolean> {
  const root = roots.at(-1) ?? null;
  if (root === null) {
    return true;
  }
  if (root > lastPage) {
    return false;
  }
  const bytes = Buffer.alloc(HEADER_BYTES);
  const { bytesRead } = await file.read(bytes, 0, HEADER_BYTES, Number(root) * pageSize);
  // The page is beyond the end of the file, which `findPageProblem` reports.
  if (bytesRead < HEADER_BYTES) {
    return true;
  }
  return bytes.readBigUInt64LE(0) === root && bytes.readBigUInt64LE(8) === txn;
}

interface TreePage {
  readonly page: bigint;
  readonly txn: bigint;
  readonly keys: KeyBounds;
}

/** Returns the pages that a tree page refers to, or `null` if the page is invalid or its keys are out of order. */
function referencesOf(bytes: Buffer, { page, txn, keys }: TreePage): Reference[] | null {
  const flags = bytes.readUInt16LE(18);
  if (bytes.readBigUInt64LE(0) !== page || bytes.readBigUInt64LE(8) > txn) {
    return null;
  }
  if (flags !== BRANCH && flags !== LEAF) {
    return null;
  }
  const nodes = nodesOf(bytes);
  const ordered = nodes === null ? null : orderedKeys(bytes, nodes, flags === BRANCH, keys);
  if (nodes === null || ordered === null) {
    return null;
  }
  const references: Reference[] = [];
  for (const [position, node] of nodes.entries()) {
    if (flags === BRANCH) {
      const range = { ...keys, low: ordered[position] ?? keys.low, high: ordered[position + 1] ?? keys.high };
      references.push({ page: childOf(bytes, node), count: 1n, keys: range });
    } else {
      const isValid = addReference(references, bytes, node);
      if (!isValid) {
        return null;
      }
    }
  }
  return references;
}

/** Returns the offsets of a page's nodes, or `null` if a node extends beyond the page. */
function nodesOf(bytes: Buffer): number[] | null {
  const lower = bytes.readUInt16LE(20);
  const upper = bytes.readUInt16LE(22);
  if (lower > upper || upper + HEADER_BYTES > bytes.byteLength) {
    return null;
  }
  const nodes: number[] = [];
  for (let offset = 0; offset < lower; offset += 2) {
    const node = HEADER_BYTES + bytes.readUInt16LE(HEADER_BYTES + offset);
    if (node < HEADER_BYTES + upper || node + NODE_BYTES > bytes.byteLength) {
      return null;
    }
    if (node + NODE_BYTES + bytes.readUInt16LE(node + 6) > bytes.byteLength) {
      return null;
    }
    nodes.push(node);
  }
  return nodes;
}

/** Returns the keys of a page (the first node of a branch has none), or `null` if they are out of order. */
function orderedKeys(
  bytes: Buffer,
  nodes: readonly number[],
  isBranch: boolean,
  { areNumbers, low, high }: KeyBounds,
): (Buffer | null)[] | null {
  const keys: (Buffer | null)[] = [];
  let previous = low;
  for (const [position, node] of nodes.entries()) {
    if (isBranch && position === 0) {
      keys.push(null);
      continue;
    }
    // Copy the key, because the buffer is reused for the next page.
    const key = Buffer.from(bytes.subarray(node + NODE_BYTES, node + NODE_BYTES + bytes.readUInt16LE(node + 6)));
    if (areNumbers && key.byteLength !== NUMBER_BYTES) {
      return null;
    }
    // The first key may equal the lower bound. Every other key must be greater than the key before it.
    const isFirstKey = previous === low;
    const order = previous === null ? 1 : compareKeys(key, previous, areNumbers);
    const isAfterPrevious = isFirstKey ? order >= 0 : order > 0;
    const isBelowHigh = high === null || compareKeys(key, high, areNumbers) < 0;
    if (!isAfterPrevious || !isBelowHigh) {
      return null;
    }
    keys.push(key);
    previous = key;
  }
  return keys;
}

function compareKeys(a: Buffer, b: Buffer, areNumbers: boolean): number {
  if (!areNumbers) {
    return Buffer.compare(a, b);
  }
  const [left, right] = [a.readBigUInt64LE(0), b.readBigUInt64LE(0)];
  if (left === right) {
    return 0;
  }
  return left < right ? -1 : 1;
}

function childOf(bytes: Buffer, node: number): bigint {
  return BigInt(bytes.readUInt32LE(node)) | (BigInt(bytes.readUInt16LE(node + 4)) << 32n);
}

/** Adds the pages that a leaf node refers to, if any. Returns false if the node is malformed. */
function addReference(references: Reference[], bytes: Buffer, node: number): boolean {
  const flags = bytes.readUInt16LE(node + 4);
  const data = node + NODE_BYTES + bytes.readUInt16LE(node + 6);
  const isOverflow = (flags & IS_OVERFLOW_VALUE) !== 0;
  const length = isOverflow ? OVERFLOW_VALUE_BYTES : bytes.readUInt32LE(node);
  if (data + length > bytes.byteLength) {
    return false;
  }
  if (isOverflow) {
    references.push({ page: bytes.readBigUInt64LE(data), count: bytes.readBigUInt64LE(data + 16), keys: null });
  } else if (flags === IS_DATABASE) {
    if (length !== DATABASE_BYTES) {
      return false;
    }
    const root = bytes.readBigUInt64LE(data + 40);
    if (root !== NO_PAGE) {
      references.push({ page: root, count: 1n, keys: ANY_BYTES });
    }
  }
  return true;
}
