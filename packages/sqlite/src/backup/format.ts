/**
 * The names and contents of the objects of a continuous backup.
 *
 * A **generation** is an unbroken run of one cluster's log, with snapshots of the database at some of its entries. It is
 * named `CLUSTER_ID/RANDOM_ID`. A **point** is written as `INDEX-TERM-TIME`.
 *
 * ```text
 *   log/GENERATION/ORDER/ORDER-AFTER-POINT             a segment: the batches after index AFTER, up to the point
 *   pages/GENERATION/POINT-ID/NUMBER                   a part of a snapshot: gzipped pages
 *   snapshots/GENERATION/POINT-ID-OFFSET-PARTS-BYTES   marks a snapshot as complete; its body is empty
 *
 *   object    format version: 1 : u8 | body | CRC-32 of the key and the preceding bytes : u32
 *   segment   for each batch:   log index : f64 | time : f64 | length : u32 | the batch (see replica.ts)
 * ```
 *
 * A name determines its contents: committed entries are the same on all nodes, and each snapshot has a random ID. So a
 * deposed leader can only add correct objects, and the store needs neither locks nor conditional writes. `ORDER` counts
 * down, so that a listing begins with the newest segment.
 */
import { crc32 } from 'node:zlib';
import { CorruptionError, type LogId, type LogIndex } from 'zlayer-consensus';
import type { BackupStore } from './store.ts';

/** An entry of the log. `timeMs` is the log time of the latest request up to that entry, or later. */
export interface Point extends LogId {
  readonly timeMs: number;
}

export interface Segment {
  readonly generation: string;
  readonly afterIndex: LogIndex;
  readonly point: Point;
}

export interface Snapshot {
  readonly generation: string;
  readonly point: Point;
  readonly id: string;
  /** See position-offset.ts. */
  readonly offset: number;
  readonly partCount: number;
  readonly sizeBytes: number;
}

export interface LoggedBatch {
  readonly index: LogIndex;
  readonly timeMs: number;
  readonly batch: Uint8Array;
}

const FORMAT_VERSION = 1;
const CHECKSUM_BYTES = 4;
const BATCH_HEAD_BYTES = 20;

const GENERATION = String.raw`([^/]+/[\da-f]+)`;
const POINT = String.raw`(\d+-\d+-\d+)`;
const SEGMENT_KEY = new RegExp(String.raw`^log/${GENERATION}/\d{12}/\d{4}-(\d+)-${POINT}$`);
const SNAPSHOT_KEY = new RegExp(String.raw`^snapshots/${GENERATION}/${POINT}-([\da-f]+)-(\d+)-(\d+)-(\d+)$`);
/** Also matches the temporary files that a killed process leaves in a directory. */
const ANY_KEY = new RegExp(String.raw`^(?:log/${GENERATION}/\d{12}/\d{4}-\d+-|\w+/${GENERATION}/)${POINT}`);

/** A cluster ID has the form `STORE/UNIQUE after FORMER ...`. The backup uses `STORE.UNIQUE`, which is one folder. */
export function clusterIdInKeys(clusterId: string): string {
  return clusterId.replace(/ .*/, '').replace(/[^\w-]/g, '.');
}

export function segmentKey({ generation, afterIndex, point }: Segment): string {
  const order = String(Number.MAX_SAFE_INTEGER - point.index).padStart(16, '0');
  // The split limits the number of files in a directory.
  return `log/${generation}/${order.slice(0, 12)}/${order.slice(12)}-${afterIndex}-${formatPoint(point)}`;
}

export function snapshotKey({ generation, point, id, offset, partCount, sizeBytes }: Snapshot): string {
  return `snapshots/${generation}/${formatPoint(point)}-${id}-${offset}-${partCount}-${sizeBytes}`;
}

export function partKey(
  { generation, point, id }: Pick<Snapshot, 'generation' | 'point' | 'id'>,
  part: number,
): string {
  return `pages/${generation}/${formatPoint(point)}-${id}/${part}`;
}

export function parseSegmentKey(key: string): Segment | null {
  const [, generation, afterIndex, point = ''] = SEGMENT_KEY.exec(key) ?? [];
  return generation === undefined ? null : { generation, afterIndex: Number(afterIndex), point: parsePoint(point) };
}

export function parseSnapshotKey(key: string): Snapshot | null {
  const [, generation, point = '', id = '', ...numbers] = SNAPSHOT_KEY.exec(key) ?? [];
  const [offset = 0, partCount = 0, sizeBytes = 0] = numbers.map(Number);
  return generation === undefined ? null : { generation, point: parsePoint(point), id, offset, partCount, sizeBytes };
}

/** Returns the point in the name of any object, or null if the backup did not write that object. */
export function pointInKey(key: string): Point | null {
  const point = ANY_KEY.exec(key)?.[3];
  return point === undefined ? null : parsePoint(point);
}

/** Orders points as Raft orders logs (§5.4.1). */
export function comparePoints(left: LogId, right: LogId): number {
  return left.term - right.term || left.index - right.index;
}

function formatPoint({ index, term, timeMs }: Point): string {
  return `${index}-${term}-${timeMs}`;
}

function parsePoint(text: string): Point {
  const [index = 0, term = 0, timeMs = 0] = text.split('-').map(Number);
  return { index, term, timeMs };
}

export function putObject(store: BackupStore, key: string, body: Uint8Array, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted();
  const bytes = Buffer.concat([Uint8Array.of(FORMAT_VERSION), body, new Uint8Array(CHECKSUM_BYTES)]);
  bytes.writeUInt32BE(checksumOf(key, bytes), bytes.byteLength - CHECKSUM_BYTES);
  return store.put(key, bytes, signal);
}

/** @throws CorruptionError if the object is missing or corrupt */
export async function getObject(store: BackupStore, key: string, signal: AbortSignal): Promise<Buffer> {
  const found = await store.get(key, signal);
  if (found === null) {
    throw new CorruptionError(`the backup is incomplete: ${key} is missing`);
  }
  const bytes = Buffer.from(found.buffer, found.byteOffset, found.byteLength);
  const end = bytes.byteLength - CHECKSUM_BYTES;
  if (end < 1 || bytes.readUInt32BE(end) !== checksumOf(key, bytes)) {
    throw new CorruptionError(`the backup is corrupt: ${key} does not match its checksum`);
  }
  if (bytes[0] !== FORMAT_VERSION) {
    throw new CorruptionError(`${key} has the format version ${bytes[0]}, which this release cannot read`);
  }
  return bytes.subarray(1, end);
}

function checksumOf(key: string, object: Uint8Array): number {
  return crc32(object.subarray(0, -CHECKSUM_BYTES), crc32(key));
}

export function encodeBatches(batches: readonly LoggedBatch[]): Uint8Array {
  const body = Buffer.alloc(batches.reduce((sum, { batch }) => sum + BATCH_HEAD_BYTES + batch.byteLength, 0));
  let at = 0;
  for (const { index, timeMs, batch } of batches) {
    at = body.writeUInt32BE(batch.byteLength, body.writeDoubleBE(timeMs, body.writeDoubleBE(index, at)));
    body.set(batch, at);
    at += batch.byteLength;
  }
  return body;
}

/** Decodes a body whose checksum has been verified. */
export function* decodeBatches(body: Buffer): Generator<LoggedBatch, void> {
  for (let at = 0; at < body.byteLength; ) {
    const end = at + BATCH_HEAD_BYTES + body.readUInt32BE(at + 16);
    const batch = body.subarray(at + BATCH_HEAD_BYTES, end);
    yield { index: body.readDoubleBE(at), timeMs: body.readDoubleBE(at + 8), batch };
    at = end;
  }
}
