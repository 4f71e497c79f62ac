/** Reads the top-level buckets of a bbolt database, a page at a time. `bolt-pages.ts` describes the format. */
import { readSync } from 'node:fs';
import { CorruptionError } from 'zlayer-consensus';
import { rejectNewerFormat } from 'zlayer-consensus/toolkit';
import { ELEMENT_BYTES, FLAGS, FORMAT_VERSION, fnv1a, HEADER_BYTES, MAGIC } from './bolt-pages.ts';

export type BoltRow = readonly [key: Buffer, value: Buffer];

const META_BYTES = 64;
const BUCKET_HEADER_BYTES = 16;

export class BoltReader {
  readonly #descriptor: number;
  readonly #fileBytes: number;
  readonly #pageBytes: number;
  readonly #buckets: ReadonlyMap<string, Buffer>;

  /** @throws CorruptionError if the file is not a bbolt database */
  constructor(descriptor: number, fileBytes: number) {
    this.#descriptor = descriptor;
    this.#fileBytes = fileBytes;
    const first = this.#meta(0);
    this.#pageBytes = first.readUInt32LE(8);
    const second = this.#meta(this.#pageBytes);
    const transactionIdOf = (meta: Buffer): bigint => meta.readBigUInt64LE(48);
    const newest = transactionIdOf(second) > transactionIdOf(first) ? second : first;
    const rootId = newest.readBigUInt64LE(16);
    const buckets = this.#rowsBelow(this.#page(rootId));
    this.#buckets = new Map(Array.from(buckets, ([name, header]) => [name.toString(), header]));
  }

  hasBucket(name: string): boolean {
    return this.#buckets.has(name);
  }

  /** Yields the rows of a bucket in key order; none if it does not exist. @throws CorruptionError */
  *rows(name: string): Generator<BoltRow, void> {
    const header = this.#buckets.get(name);
    if (header !== undefined) {
      const root = slice(header, 0, BUCKET_HEADER_BYTES).readBigUInt64LE(0);
      // A small bucket has no root page. Its only leaf follows the header.
      yield* this.#rowsBelow(root === 0n ? header.subarray(BUCKET_HEADER_BYTES) : this.#page(root));
    }
  }

  *#rowsBelow(page: Buffer, visited: Set<bigint> = new Set()): Generator<BoltRow, void> {
    const flags = slice(page, 0, HEADER_BYTES).readUInt16LE(8);
    if (flags !== FLAGS.leaf && flags !== FLAGS.branch) {
      throw corrupt('a page is neither a leaf nor a branch');
    }
    for (let index = 0; index < page.readUInt16LE(10); index += 1) {
      const offset = HEADER_BYTES + ELEMENT_BYTES * index;
      const element = slice(page, offset, ELEMENT_BYTES);
      if (flags === FLAGS.leaf) {
        const start = offset + element.readUInt32LE(4);
        const keyBytes = element.readUInt32LE(8);
        yield [slice(page, start, keyBytes), slice(page, start + keyBytes, element.readUInt32LE(12))];
        continue;
      }
      const child = element.readBigUInt64LE(8);
      if (visited.has(child)) {
        throw corrupt(`page ${child} has two parents`);
      }
      const childPage = this.#page(child);
      visited.add(child);
      yield* this.#rowsBelow(childPage, visited);
    }
  }

  #page(id: bigint): Buffer {
    const position = Number(id) * this.#pageBytes;
    const header = this.#read(position, HEADER_BYTES);
    if (header.readBigUInt64LE(0) !== id) {
      throw corrupt(`page ${id} has another ID`);
    }
    const overflowPages = header.readUInt32LE(12);
    return this.#read(position, (1 + overflowPages) * this.#pageBytes);
  }

  /**
   * Reads and verifies a meta page. A live database may have one invalid meta page, but in a snapshot both are valid.
   */
  #meta(position: number): Buffer {
    const meta = this.#read(position + HEADER_BYTES, META_BYTES);
    const version = meta.readUInt32LE(4);
    const isKnown = meta.readUInt32LE(0) === MAGIC && version >= FORMAT_VERSION;
    const hasValidChecksum = meta.readBigUInt64LE(56) === fnv1a(meta.subarray(0, 56));
    if (!isKnown || !hasValidChecksum) {
      throw corrupt('a meta page is invalid');
    }
    rejectNewerFormat('the snapshot', version, FORMAT_VERSION);
    return meta;
  }

  #read(position: number, length: number): Buffer {
    if (position + length > this.#fileBytes) {
      throw corrupt('it is truncated');
    }
    const bytes = Buffer.allocUnsafe(length);
    const bytesRead = readSync(this.#descriptor, bytes, 0, length, position);
    if (bytesRead !== length) {
      throw corrupt('it is truncated');
    }
    return bytes;
  }
}

function slice(bytes: Buffer, start: number, length: number): Buffer {
  if (start + length > bytes.byteLength) {
    throw corrupt('an element exceeds its page');
  }
  return bytes.subarray(start, start + length);
}

export function corrupt(problem: string): CorruptionError {
  return new CorruptionError(`the file is not an intact etcd snapshot: ${problem}`);
}
