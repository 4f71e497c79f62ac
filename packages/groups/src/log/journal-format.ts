/**
 * The format of the journal, the log to which all groups of a host write (see `docs/internals/groups.md`). The payload
 * of each entry of the underlying store is a format version followed by records. That store provides the checksums. A
 * record has this layout:
 *
 * ```text
 *    0  type : u8
 *    1  group : u64
 *    9  bytes of the content : u32
 *   13  content
 * ```
 */

import type { Term } from 'zlayer-consensus';
import { NO_LOG_ID } from 'zlayer-consensus/ports';
import {
  allocatePayload,
  ByteReader,
  ByteWriter,
  corruptionErrorIn,
  decodeRecord,
  schema as is,
  parseVerdict,
  putCounter,
  putU32,
  readHardState,
  recordOf,
  rejectNewerFormat,
  type Schema,
  writeHardState,
} from 'zlayer-consensus/toolkit';
import type { StuckWork } from './group-image.ts';
import {
  continues,
  type Extent,
  type GroupChange,
  type GroupHead,
  type GroupId,
  type SavedState,
  type SnapshotLocation,
} from './group-image.ts';

export const FORMAT_VERSION = 1;

export const RECORD_HEADER_BYTES = 13;

/** The last occasion on which the journal may have lost acknowledged writes. */
export interface Loss {
  /** Counts the losses from 1; 0 if there never was one. */
  readonly number: number;
  /**
   * `term` and `promiseMs` (how long a replica has promised its leader not to vote) are upper bounds of the same fields
   * in the hard states of all groups, at the time of the loss.
   */
  readonly term: Term;
  readonly promiseMs: number;
  /** True if a completed write is known to be lost. False if a crash may just have interrupted a write. */
  readonly isConfirmed: boolean;
  /** True once the groups that are absent from the journal are known to have lost nothing. */
  readonly isCleared: boolean;
}

/** The records that belong to no group. */
export type HostRecord =
  | { readonly type: 'loss'; readonly loss: Loss }
  /** A counter that the catalogue records too, to detect that the log was replaced by an older copy. */
  | { readonly type: 'stamp'; readonly stamp: number };

export type JournalRecord =
  | GroupChange
  /** Creates the group, or replaces all that is known about it. `bytes` are its metadata, from `encodeHead`. */
  | { readonly type: 'head'; readonly bytes: Uint8Array }
  | { readonly type: 'erase' }
  | HostRecord;

export interface EncodedRecord {
  readonly typeNumber: number;
  readonly group: GroupId;
  readonly content: Uint8Array;
}

/** A record's type is stored as its position in this list, so new types are added at the end. */
const TYPES: readonly JournalRecord['type'][] = [
  'head',
  'entry',
  'hard-state',
  'committed',
  'cluster-id',
  'truncate',
  'purge',
  'snapshot',
  'wake-time',
  'extent',
  'move',
  'erase',
  'loss',
  'stamp',
  'saved',
  'checksum',
];

const SNAPSHOT_TYPES: readonly SnapshotLocation['type'][] = ['journal', 'archive', 'large'];

/** The size of what `writeExtent` writes. */
const ENCODED_EXTENT_BYTES = 36;

type ChecksumFields = Pick<GroupHead, 'checksum' | 'verdict' | 'stuckWork'>;

/** Separates the parts that `writeChecksum` joins. It cannot occur in their JSON, where line feeds are escaped. */
const VERDICT_SEPARATOR = '\nverdict:';

/** The placeholder that `writeChecksum` writes for a missing `verdict` if `stuckWork` follows. */
const NO_VERDICT = '{"divergedFrom":null,"splitAt":null,"agreeing":[],"isCopy":false,"backup":null,"source":null}';

export const stuckWorkSchema: Schema<StuckWork> = is.object<StuckWork>({
  deadLetters: is.array(is.object({ effect: is.string, count: is.counter })),
  blockedBy: is.nullable(is.oneOf('handler-missing', 'migration-failed', 'max-bytes', 'held')),
  failingTimer: is.optional(is.string),
});

const corruption = corruptionErrorIn('record of the shared log');

/** @throws RangeError if a value does not fit its field */
export function encodeRecord(group: GroupId, record: JournalRecord): EncodedRecord {
  return { typeNumber: TYPES.indexOf(record.type), group, content: contentOf(record) };
}

export function encodePayload(records: readonly EncodedRecord[]): Uint8Array {
  const recordBytes = records.reduce((sum, { content }) => sum + RECORD_HEADER_BYTES + content.length, 0);
  const payload = allocatePayload(1 + recordBytes);
  payload[0] = FORMAT_VERSION;
  let at = 1;
  for (const { typeNumber, group, content } of records) {
    payload[at] = typeNumber;
    putCounter(payload, at + 1, group);
    putU32(payload, at + 9, content.length);
    payload.set(content, at + RECORD_HEADER_BYTES);
    at += RECORD_HEADER_BYTES + content.length;
  }
  return payload;
}

/**
 * Calls `visit` for each record. Entries and snapshots are views of `payload`.
 * @throws CorruptionError; StorageError for a newer format
 */
export function decodePayload(payload: Uint8Array, visit: (group: GroupId, record: JournalRecord) => void): void {
  const reader = new ByteReader(payload, corruption);
  const version = reader.u8();
  rejectNewerFormat('the journal of the groups', version, FORMAT_VERSION);
  if (version !== FORMAT_VERSION) {
    throw corruption(`format version ${version}, but this release reads only version ${FORMAT_VERSION}`);
  }
  while (reader.remaining > 0) {
    const typeNumber = reader.u8();
    const group = reader.counter();
    const content = new ByteReader(reader.bytes(), corruption);
    const record = readRecord(typeNumber, content);
    content.end();
    visit(group, record);
  }
}

export function encodeHead(head: GroupHead): Uint8Array {
  const writer = new ByteWriter(384);
  writer.string(head.instanceId);
  writer.optional(head.clusterId, (id) => writer.string(id));
  writeHardState(writer, head.hardState);
  writer.counter(head.lossNumber);
  writer.logId(head.committed);
  writer.logId(head.lastPurged);
  writer.optional(head.wakeAtMs, (atMs) => writer.duration(atMs));
  writeSaved(writer, head.saved);
  writeChecksum(writer, head);
  writer.optional(head.snapshot, (snapshot) => writeSnapshotLocation(writer, snapshot));
  writer.u32(head.extents.length);
  for (const extent of head.extents) {
    writeExtent(writer, extent);
  }
  return writer.finish();
}

/** @throws CorruptionError */
export function decodeHead(bytes: Uint8Array): GroupHead {
  const reader = new ByteReader(bytes, corruption);
  const head: GroupHead = {
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    hardState: readHardState(reader),
    lossNumber: reader.counter(),
    committed: reader.logId(),
    lastPurged: reader.logId(),
    wakeAtMs: reader.optional(() => reader.duration()),
    saved: readSaved(reader),
    ...readChecksum(reader),
    snapshot: reader.optional(() => readSnapshotLocation(reader)),
    extents: Array.from({ length: reader.count(ENCODED_EXTENT_BYTES) }, () => readExtent(reader)),
  };
  reader.end();
  let previous = head.lastPurged;
  for (const { firstIndex, last } of head.extents) {
    const isFirst = previous === head.lastPurged;
    if (!continues(firstIndex, last.index, previous.index, isFirst)) {
      throw corruption(`the archived entries from ${firstIndex} on do not follow entry ${previous.index}`);
    }
    previous = last;
  }
  return head;
}

function contentOf(record: JournalRecord): Uint8Array {
  // Entries and heads are already encoded, and need no writer.
  const writer = new ByteWriter(record.type === 'entry' || record.type === 'head' ? 0 : 64);
  switch (record.type) {
    case 'entry':
      return recordOf(record.entry);
    case 'head':
      return record.bytes;
    case 'hard-state':
      writeHardState(writer, record.hardState);
      writer.counter(record.lossNumber);
      break;
    case 'committed':
      writer.logId(record.committed);
      break;
    case 'cluster-id':
      writer.optional(record.clusterId, (id) => writer.string(id));
      break;
    case 'truncate':
      writer.logId(record.last);
      break;
    case 'purge':
      writer.logId(record.upTo);
      break;
    case 'snapshot':
      writeSnapshotLocation(writer, record.snapshot);
      break;
    case 'wake-time':
      writer.optional(record.wakeAtMs, (atMs) => writer.duration(atMs));
      break;
    case 'saved':
      writeSaved(writer, record.saved);
      break;
    case 'checksum':
      writeChecksum(writer, record);
      break;
    case 'extent':
      writeExtent(writer, record.extent);
      break;
    case 'move':
      writer.counter(record.from);
      writer.counter(record.to);
      break;
    case 'loss':
      writeLoss(writer, record.loss);
      break;
    case 'stamp':
      writer.counter(record.stamp);
      break;
    case 'erase':
      break;
  }
  return writer.finish();
}

function readRecord(typeNumber: number, reader: ByteReader): JournalRecord {
  const type = TYPES.at(typeNumber);
  switch (type) {
    case 'head':
      return { type, bytes: reader.raw(reader.remaining) };
    case 'entry': {
      const bytes = reader.raw(reader.remaining);
      const { entry, nextOffset } = decodeRecord(bytes, 0);
      if (nextOffset !== bytes.length) {
        throw corruption(`${bytes.length - nextOffset} unexpected bytes after an entry`);
      }
      return { type, entry };
    }
    case 'hard-state':
      return { type, hardState: readHardState(reader), lossNumber: reader.counter() };
    case 'committed':
      return { type, committed: reader.logId() };
    case 'cluster-id':
      return { type, clusterId: reader.optional(() => reader.string()) };
    case 'truncate':
      return { type, last: reader.logId() };
    case 'purge':
      return { type, upTo: reader.logId() };
    case 'snapshot':
      return { type, snapshot: readSnapshotLocation(reader) };
    case 'wake-time':
      return { type, wakeAtMs: reader.optional(() => reader.duration()) };
    case 'saved':
      return { type, saved: readSaved(reader) };
    case 'checksum':
      return { type, ...readChecksum(reader) };
    case 'extent':
      return { type, extent: readExtent(reader) };
    case 'move':
      return { type, from: reader.counter(), to: reader.counter() };
    case 'erase':
      return { type };
    case 'loss':
      return { type, loss: readLoss(reader) };
    case 'stamp':
      return { type, stamp: reader.counter() };
    case undefined:
      throw corruption(`unknown type ${typeNumber}`);
  }
}

function writeSaved(writer: ByteWriter, { version, index }: SavedState): void {
  writer.u32(version);
  writer.counter(index);
}

function readSaved(reader: ByteReader): SavedState {
  return { version: reader.u32(), index: reader.counter() };
}

/**
 * Writes the checksum of a replica's state. Two other values are appended to its `method` string as JSON: first
 * `verdict` (the result of comparing the replicas' states), then `stuckWork`. A record may lack the last or both.
 */
function writeChecksum(writer: ByteWriter, { checksum, verdict, stuckWork }: ChecksumFields): void {
  const parts: string[] = [];
  if (verdict !== undefined) {
    parts.push(JSON.stringify(verdict));
  } else if (stuckWork !== undefined) {
    parts.push(NO_VERDICT);
  }
  if (stuckWork !== undefined) {
    parts.push(JSON.stringify(stuckWork));
  }
  // Without a checksum, a placeholder at index 0 carries the parts.
  const placeholder = parts.length === 0 ? null : { at: NO_LOG_ID, method: '', value: '' };
  const stored = checksum ?? placeholder;
  writer.optional(stored, ({ at, method, value }) => {
    writer.logId(at);
    writer.string([method, ...parts].join(VERDICT_SEPARATOR));
    writer.string(value);
  });
}

function readChecksum(reader: ByteReader): ChecksumFields {
  const stored = reader.optional(() => ({ at: reader.logId(), method: reader.string(), value: reader.string() }));
  const [method = '', verdictJson, workJson] = stored?.method.split(VERDICT_SEPARATOR) ?? [];
  if (stored === null || verdictJson === undefined) {
    return { checksum: stored };
  }
  const isVerdictPlaceholder = workJson !== undefined && verdictJson === NO_VERDICT;
  const isChecksumPlaceholder = stored.at.index === 0;
  return {
    checksum: isChecksumPlaceholder ? null : { ...stored, method },
    ...(!isVerdictPlaceholder && { verdict: parseVerdict(verdictJson) }),
    ...(workJson !== undefined && { stuckWork: parseStuckWork(workJson) }),
  };
}

function parseStuckWork(json: string): StuckWork {
  try {
    return is.validate(stuckWorkSchema, JSON.parse(json));
  } catch (cause) {
    throw corruption('the stuck work of a group has an unknown form', cause);
  }
}

function writeExtent(writer: ByteWriter, { position, sizeBytes, firstIndex, last }: Extent): void {
  writer.counter(position);
  writer.u32(sizeBytes);
  writer.counter(firstIndex);
  writer.logId(last);
}

function readExtent(reader: ByteReader): Extent {
  return { position: reader.counter(), sizeBytes: reader.u32(), firstIndex: reader.counter(), last: reader.logId() };
}

function writeSnapshotLocation(writer: ByteWriter, snapshot: SnapshotLocation): void {
  writer.u8(SNAPSHOT_TYPES.indexOf(snapshot.type));
  if (snapshot.type === 'journal') {
    writer.bytes(snapshot.bytes);
  } else if (snapshot.type === 'archive') {
    writer.counter(snapshot.position);
    writer.u32(snapshot.sizeBytes);
  } else {
    writer.counter(snapshot.sizeBytes);
  }
}

function readSnapshotLocation(reader: ByteReader): SnapshotLocation {
  const typeNumber = reader.u8();
  const type = SNAPSHOT_TYPES.at(typeNumber);
  switch (type) {
    case 'journal':
      return { type, bytes: reader.bytes() };
    case 'archive':
      return { type, position: reader.counter(), sizeBytes: reader.u32() };
    case 'large':
      return { type, sizeBytes: reader.counter() };
    case undefined:
      throw corruption(`unknown snapshot location ${typeNumber}`);
  }
}

function writeLoss(writer: ByteWriter, loss: Loss): void {
  writer.counter(loss.number);
  writer.counter(loss.term);
  writer.counter(loss.promiseMs);
  writer.boolean(loss.isConfirmed);
  writer.boolean(loss.isCleared);
}

function readLoss(reader: ByteReader): Loss {
  return {
    number: reader.counter(),
    term: reader.counter(),
    promiseMs: reader.counter(),
    isConfirmed: reader.boolean(),
    isCleared: reader.boolean(),
  };
}
