/** Looks at a database file before LMDB maps it: LMDB trusts its file, and a process that maps a damaged one may die. */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { CorruptionError } from 'zlayer-consensus';
import { DAMAGE_CURE } from 'zlayer-consensus/internal';
import { findPageProblem, isRootOf, NO_PAGE, type PageRoots } from './lmdb-pages.ts';

const DATA_FILE = 'data.mdb';

/**
 * ```text
 *   each of the first two pages:    18  kind of page : u16    24  magic : u32    28  format : u32
 *         40  map size : u64        48  page size : u32       52  flags : u16
 *         88  root of the free list : u64   136  root : u64  144  last page : u64   152  transaction : u64
 * ```
 */
const META_PAGE = 0x08;
const MAGIC = 0xbeefc0de;
const FORMAT = 2;
const META_BYTES = 160;
/** More than any machine can map. */
const MAP_BYTES_MAX = 2n ** 48n;
const PAGE_SIZES = [4096, 8192, 16_384, 32_768, 65_536];

export interface DataFileCheckOptions {
  /** Which pages to follow: all, however many there are, or the first ones, which is the default. */
  readonly pages?: 'all' | 'first';
}

/**
 * So many pages are looked at whenever a file is opened: all that a log of usual length has, and few enough for a slow
 * disk. A damaged one that LMDB meets may end the process.
 */
const PAGES_MAX = 1024;

/**
 * Resolves with `false` when there is no database yet.
 * @throws CorruptionError when the file is not a whole LMDB database
 */
export async function checkDataFile(
  directory: string,
  { pages = 'first' }: DataFileCheckOptions = {},
): Promise<boolean> {
  const path = join(directory, DATA_FILE);
  const file = await openIfThere(path);
  if (file === null) {
    return false;
  }
  try {
    const { size } = await file.stat();
    // A crash may have come between the making of the file and its first write: nothing was promised then.
    if (size === 0) {
      return false;
    }
    const newest = await readNewestMeta(file);
    if (newest === null) {
      throw damaged(path, 'the pages that tell its newest state are not those of an LMDB database');
    }
    // Pages at the end that are free need not be there: so all that are in use must be looked at, which is rare.
    const isWhole = size >= (newest.lastPage + 1) * newest.pageSize;
    const problem = await findPageProblem(file, newest, isWhole && pages === 'first' ? PAGES_MAX : undefined);
    if (problem !== null) {
      throw damaged(path, problem);
    }
    return true;
  } finally {
    await file.close();
  }
}

async function openIfThere(path: string): Promise<FileHandle | null> {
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
 * Transactions write the two meta pages in turn: numbers that do not follow each other are damaged, and which of the two
 * is the newer one is then unknown. LMDB itself would take the greater one, and lose what was acknowledged.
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
  const areInTurn = even.txn % 2n === 0n && (odd.txn === even.txn + 1n || odd.txn === even.txn - 1n);
  if (!isNew && !areInTurn) {
    return null;
  }
  // A damaged number may follow the other one all the same.
  if (!(await isRootOf(file, even)) || !(await isRootOf(file, odd))) {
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

function damaged(path: string, problem: string): CorruptionError {
  return new CorruptionError(`${path} is damaged: ${problem}; ${DAMAGE_CURE}`);
}
