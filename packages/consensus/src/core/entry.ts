/** Log entries and their factories. */
import { type LogId, type LogIndex, logId } from './ids.ts';
import type { Membership } from './membership/membership.ts';

/**
 * The type of a log entry.
 *
 * - `normal`: a batch of encoded application requests.
 * - `membership`: a cluster configuration, which takes effect as soon as it is appended (§6).
 * - `blank`: the no-op entry that a new leader appends so that it can commit entries of earlier terms (§8).
 */
export type EntryKind = 'normal' | 'membership' | 'blank';

/**
 * A log entry. It occupies one index for each of its requests, and is appended, sent, committed and truncated as a
 * whole. The log cache, store, network and applier share it, so `payload` must never be modified.
 */
export interface Entry {
  /** The term, and the first index that the entry occupies. */
  readonly logId: LogId;
  /** The number of consecutive indexes that the entry occupies: one for each request, and 1 for other kinds. */
  readonly count: number;
  readonly kind: EntryKind;
  /**
   * When the leader appended the entry, in milliseconds since 1970, based on the median of the voters' clocks. Never
   * decreases along the log.
   */
  readonly timeMs: number;
  /** The encoded requests of a `normal` entry; empty for other kinds. */
  readonly payload: Uint8Array;
  /** The configuration of a `membership` entry; `null` for other kinds. */
  readonly membership: Membership | null;
}

/** The maximum `count` of an entry. */
export const MAX_ENTRY_COUNT = 65_536;

const NO_PAYLOAD = new Uint8Array(0);

/** The bytes that size limits count for each entry, in addition to its payload. */
const ENTRY_OVERHEAD_BYTES = 48;

/** The bytes that size limits count for each node in a membership entry. */
const MEMBER_BYTES = 128;

/** Creates an entry for `count` requests. Takes ownership of `payload`, which must not be modified afterwards. */
export function normalEntry(id: LogId, timeMs: number, payload: Uint8Array, count: number = 1): Entry {
  return { logId: id, count, kind: 'normal', timeMs, payload, membership: null };
}

/** Creates the no-op entry with which a new leader commits the entries of earlier terms (§8). */
export function blankEntry(id: LogId, timeMs: number): Entry {
  return { logId: id, count: 1, kind: 'blank', timeMs, payload: NO_PAYLOAD, membership: null };
}

/** Creates a configuration entry (§6). */
export function membershipEntry(id: LogId, timeMs: number, membership: Membership): Entry {
  return { logId: id, count: 1, kind: 'membership', timeMs, payload: NO_PAYLOAD, membership };
}

/** Returns the last index that an entry occupies. */
export function lastIndexOf(entry: Entry): LogIndex {
  return entry.logId.index + entry.count - 1;
}

/** Returns the term and the last index of an entry. */
export function lastLogIdOf(entry: Entry): LogId {
  return entry.count === 1 ? entry.logId : logId(entry.logId.term, lastIndexOf(entry));
}

/**
 * True if `entry` can come after `previous`: it begins at the next index, and its term is not older. With `mayOverlap`,
 * `previous` may also lie within the entry, before its last index. That applies to the first entry of a log or of a
 * message, because the position that precedes it, such as the purge position, need not be the end of an entry.
 */
export function canFollow(entry: Pick<Entry, 'logId' | 'count'>, previous: LogId, mayOverlap: boolean): boolean {
  const { term, index } = entry.logId;
  if (index > previous.index) {
    return index === previous.index + 1 && term >= previous.term;
  }
  const lastIndex = index + entry.count - 1;
  return mayOverlap && term === previous.term && lastIndex > previous.index;
}

/** Returns the size of an entry for flow control and other size limits. */
export function entryBytes(entry: Entry): number {
  const members = entry.membership === null ? 0 : entry.membership.nodes.size * MEMBER_BYTES;
  return ENTRY_OVERHEAD_BYTES + entry.payload.byteLength + members;
}
