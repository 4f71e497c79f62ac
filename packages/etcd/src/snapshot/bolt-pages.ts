/**
 * Encodes the pages of bbolt, etcd's storage format. All numbers are little-endian.
 *
 * | page | layout |
 * |---|---|
 * | any | a 16-byte header: ID, flags, element count, number of overflow pages |
 * | leaf | per key: flags, data offset, key size, value size; then the keys and values |
 * | branch | per child: offset of its first key, key size, page ID; then the keys |
 * | meta | the root page, the free list and a checksum |
 */

export const PAGE_BYTES = 4096;
export const HEADER_BYTES = 16;
export const ELEMENT_BYTES = 16;

export const MAGIC = 0xed0cdaed;
export const FORMAT_VERSION = 2;
export const FLAGS = { branch: 0x01, leaf: 0x02, meta: 0x04, freeList: 0x10 } as const;

export interface Entry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** True if the value is a bucket header. */
  readonly isBucket?: boolean;
}

/** Returns the size of a leaf entry, or of a branch entry if `valueBytes` is omitted. */
export function elementBytes(keyBytes: number, valueBytes = 0): number {
  return ELEMENT_BYTES + keyBytes + valueBytes;
}

/** Returns the number of pages needed for elements of this total size. */
export function pageCountFor(bytes: number): number {
  return Math.ceil((HEADER_BYTES + bytes) / PAGE_BYTES);
}

export function leafPage(id: number, entries: readonly Entry[]): Buffer {
  const bytes = entries.reduce((sum, { key, value }) => sum + elementBytes(key.byteLength, value.byteLength), 0);
  const page = emptyPage({ id, flags: FLAGS.leaf, count: entries.length, pageCount: pageCountFor(bytes) });
  let position = HEADER_BYTES + ELEMENT_BYTES * entries.length;
  for (const [index, { key, value, isBucket = false }] of entries.entries()) {
    const element = HEADER_BYTES + ELEMENT_BYTES * index;
    page.writeUInt32LE(isBucket ? 1 : 0, element);
    page.writeUInt32LE(position - element, element + 4);
    page.writeUInt32LE(key.byteLength, element + 8);
    page.writeUInt32LE(value.byteLength, element + 12);
    page.set(key, position);
    page.set(value, position + key.byteLength);
    position += key.byteLength + value.byteLength;
  }
  return page;
}

export function branchPage(
  id: number,
  below: readonly { readonly firstKey: Uint8Array; readonly id: number }[],
): Buffer {
  const page = emptyPage({ id, flags: FLAGS.branch, count: below.length, pageCount: 1 });
  let position = HEADER_BYTES + ELEMENT_BYTES * below.length;
  for (const [index, child] of below.entries()) {
    const element = HEADER_BYTES + ELEMENT_BYTES * index;
    page.writeUInt32LE(position - element, element);
    page.writeUInt32LE(child.firstKey.byteLength, element + 4);
    page.writeBigUInt64LE(BigInt(child.id), element + 8);
    page.set(child.firstKey, position);
    position += child.firstKey.byteLength;
  }
  return page;
}

/** Returns an empty free list. */
export function freeListPage(id: number): Buffer {
  return emptyPage({ id, flags: FLAGS.freeList, count: 0, pageCount: 1 });
}

/**
 * Encodes one of the two meta pages. `id` is 0 or 1, and also serves as the transaction ID, by which bbolt picks the
 * newer meta page.
 */
export function metaPage(
  id: number,
  layout: { readonly root: number; readonly freeList: number; readonly end: number },
): Buffer {
  const page = emptyPage({ id, flags: FLAGS.meta, count: 0, pageCount: 1 });
  const meta = page.subarray(HEADER_BYTES, HEADER_BYTES + 64);
  meta.writeUInt32LE(MAGIC, 0);
  meta.writeUInt32LE(FORMAT_VERSION, 4);
  meta.writeUInt32LE(PAGE_BYTES, 8);
  meta.writeBigUInt64LE(BigInt(layout.root), 16);
  meta.writeBigUInt64LE(BigInt(layout.freeList), 32);
  meta.writeBigUInt64LE(BigInt(layout.end), 40);
  meta.writeBigUInt64LE(BigInt(id), 48);
  meta.writeBigUInt64LE(fnv1a(meta.subarray(0, 56)), 56);
  return page;
}

/** Returns the value that the root bucket stores for a bucket with this root page. */
export function bucketHeader(root: number): Buffer {
  const header = Buffer.alloc(16);
  header.writeBigUInt64LE(BigInt(root), 0);
  return header;
}

interface PageHeader {
  readonly id: number;
  readonly flags: number;
  readonly count: number;
  readonly pageCount: number;
}

function emptyPage({ id, flags, count, pageCount }: PageHeader): Buffer {
  const page = Buffer.alloc(pageCount * PAGE_BYTES);
  page.writeBigUInt64LE(BigInt(id), 0);
  page.writeUInt16LE(flags, 8);
  page.writeUInt16LE(count, 10);
  page.writeUInt32LE(pageCount - 1, 12);
  return page;
}

/** 64-bit FNV-1a, as in Go's `hash/fnv`. */
export function fnv1a(bytes: Uint8Array): bigint {
  return bytes.reduce((hash, byte) => BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n), 0xcbf29ce484222325n);
}
