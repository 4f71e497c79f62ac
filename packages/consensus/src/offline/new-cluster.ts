/** Shared by `restoreBackup` and `recoverQuorum`: the identity, membership and log position of the new cluster. */

import { readJsonFile, writeJsonFile } from '../adapters/storage/data-directory.ts';
import { makeClusterId, withRestoredIndex } from '../base/cluster-id.ts';
import { describeValue } from '../base/errors.ts';
import type { StoreIdentity } from '../base/ports/log-store.ts';
import { CLOCK_REMEDY, slowClockProblem } from '../base/slow-clock.ts';
import { systemClock, systemRandom } from '../base/system/system-ports.ts';
import type { EffectsChoice } from '../base/work-hold.ts';
import { encodeBatch, NO_TAG } from '../codec/batch.ts';
import { encodeHold, encodeRecovery } from '../codec/session-bytes.ts';
import { type Entry, membershipEntry, normalEntry } from '../core/entry.ts';
import type { HardState } from '../core/hard-state.ts';
import { COUNTER_MAX, isNodeId, type LogId, type LogIndex, type NodeId, type Term } from '../core/ids.ts';
import type { BasicNode, Membership } from '../core/membership/membership.ts';

/** Half of a UUID. With the restored indexes, an ID with all its predecessors must still fit an HTTP header of 512 bytes. */
const UNIQUE_LENGTH = 18;

/** Creates the ID of a cluster that takes over the data of the cluster `formerId`. */
export function newClusterId(instanceId: string, formerId: string | null, end: RecoveredEnd): string {
  const clusterId = makeClusterId({ instanceId, uniqueId: systemRandom.uniqueId().slice(0, UNIQUE_LENGTH), formerId });
  return withRestoredIndex(clusterId, Math.max(end.lastLogId.index, end.bumpIndex));
}

export function singleVoterMembership(nodeId: NodeId, node: BasicNode): Membership {
  return { configs: [[nodeId]], nodes: new Map([[nodeId, node]]), retainRemoved: false };
}

export function addressesOf({ nodes }: Membership): readonly (readonly [NodeId, string])[] {
  return Array.from(nodes, ([id, { addr }]) => [id, addr]);
}

/** @throws RangeError for an invalid ID, TypeError for an invalid address */
export function checkNode(nodeId: NodeId, address: string): void {
  if (!isNodeId(nodeId)) {
    throw new RangeError(`node ID ${describeValue(nodeId)} is not a positive safe integer`);
  }
  if (address === '' || /\s/.test(address)) {
    throw new TypeError(`the address of node ${nodeId} must be a string without white space, such as 127.0.0.1:9000`);
  }
}

/**
 * The highest term that is carried over into a new cluster. Ordinary elections never reach a higher term, and a cluster
 * that started with such a term could run out of terms.
 */
const TERM_MAX = COUNTER_MAX / 2;

/** The option that `restoreBackup` and `recoverQuorum` share. */
export interface BumpOptions {
  /**
   * The index after which the new cluster's log continues; everything up to it counts as compacted. It must exceed
   * every log index, revision and fencing token that was ever issued from this data, including after an earlier
   * recovery. Default: this machine's wall clock in microseconds since 1970; a clock that is over a minute earlier than
   * the data is refused. With 0 the log continues where it ends, so log indexes and fencing tokens repeat.
   */
  readonly bumpIndex?: LogIndex | undefined;
}

const MICROSECONDS_PER_MS = 1000;

interface RecoveredData {
  readonly lastIndex: LogIndex;
  /** The time of the data's last entry, in ms since 1970, if it is known. */
  readonly lastTimeMs?: number | undefined;
  /** The advice for a wrong clock, if the caller's options differ from those of `restoreBackup`. */
  readonly remedy?: string;
}

/**
 * Returns the checked `bumpIndex` for data that ends at `lastIndex`. The default comes from the clock, because a backup
 * does not know how far the cluster got afterwards, nor whether it was restored before.
 * @throws RangeError if it is not above `lastIndex` or is too large, or if it is the default and the clock is too early
 */
export function recoveryIndex(data: BumpOptions & RecoveredData): LogIndex {
  const { lastIndex, lastTimeMs = 0, bumpIndex, remedy = CLOCK_REMEDY } = data;
  const wallMs = systemClock.wallMs();
  const clockProblem = bumpIndex === undefined ? slowClockProblem(wallMs, lastTimeMs) : null;
  if (clockProblem !== null) {
    throw new RangeError(`${clockProblem}: ${remedy}`);
  }
  const index = bumpIndex ?? Math.floor(wallMs) * MICROSECONDS_PER_MS;
  const isInRange = index > lastIndex && index < COUNTER_MAX;
  if (bumpIndex === 0 || isInRange) {
    return index;
  }
  const range = `must be above the last log index, ${lastIndex}, and below ${COUNTER_MAX}`;
  throw new RangeError(
    bumpIndex === undefined
      ? `the wall clock in microseconds, ${index}, ${range}: ${remedy}`
      : `bumpIndex ${index} ${range}`,
  );
}

/** Where the log of a recovered node ends, and where it continues. */
export interface RecoveredEnd {
  /** The last entry that the recovery appends. */
  readonly lastLogId: LogId;
  /** The index after which the new cluster's log continues, or 0 to continue where it ends. See `BumpOptions`. */
  readonly bumpIndex: LogIndex;
}

/**
 * Computes the position of the entries that a recovery appends after `last`. Their term is higher than `last.term`. It
 * is also higher than `term`, unless `term` exceeds `TERM_MAX`.
 *
 * Applications use terms as fencing tokens too, so the term jumps ahead like the index does. By default it jumps to the
 * current time in milliseconds.
 * @throws RangeError if `bumpIndex` is out of range, or is missing and the clock is too early
 */
export function recoveredEnd(
  last: LogId,
  term: Term,
  lastTimeMs: number,
  options: BumpOptions & { readonly effects?: EffectsChoice | undefined },
): RecoveredEnd {
  const appendedCount = 1 + Number(options.effects !== undefined) + Number(options.bumpIndex !== 0);
  const lastIndex = last.index + appendedCount;
  const bumpIndex = recoveryIndex({ lastIndex, lastTimeMs, bumpIndex: options.bumpIndex });
  const carriedTerm = term > TERM_MAX ? 0 : term;
  const bumpedTerm = Math.floor(bumpIndex / MICROSECONDS_PER_MS);
  const usedTerm = Math.max(carriedTerm, last.term, bumpedTerm);
  return { lastLogId: { term: usedTerm + 1, index: lastIndex }, bumpIndex };
}

/**
 * Returns the new membership entry, an entry for `effects` if that is given and, unless `bumpIndex` is 0, a recovery entry
 * that makes the node continue its log after `bumpIndex` when it starts. Pass the time of the last existing entry as `timeMs`. This machine's clock is not
 * used because it may be ahead, and time in the log can never go back.
 */
export function recoveryEntries(
  { lastLogId, bumpIndex }: RecoveredEnd,
  membership: Membership,
  timeMs: number,
  effects?: EffectsChoice,
): readonly Entry[] {
  const requests = [
    ...(effects === undefined ? [] : [encodeHold(effects)]),
    ...(bumpIndex === 0 ? [] : [encodeRecovery(bumpIndex)]),
  ];
  const idAt = (position: number): LogId => ({ ...lastLogId, index: lastLogId.index - requests.length + position });
  return [
    membershipEntry(idAt(0), timeMs, membership),
    ...requests.map((request, position) => normalEntry(idAt(position + 1), timeMs, encodeBatch(NO_TAG, [request]))),
  ];
}

/** Maps a log ID of the old cluster to the new one by limiting its term to `TERM_MAX`. */
export function clampTerm({ term, index }: LogId): LogId {
  return { term: Math.min(term, TERM_MAX), index };
}

/** The state of a node before `recoverQuorum`. It is stored in `recovered.json`, for operators only. */
export interface RecoveryNote {
  /** The time of the recovery, in milliseconds since 1970. */
  readonly timeMs: number;
  readonly clusterId: string | null;
  readonly hardState: HardState;
  readonly committed: LogId;
  readonly lastLogId: LogId;
  /** The ID of the cluster that the recovery created. */
  readonly newClusterId: string | null;
}

const NOTE_FILE = 'recovered.json';

/**
 * Writes `recovered.json`. Call it before the log is changed. If that change never happens, `readRecoveryNote` ignores
 * the note.
 */
export async function writeRecoveryNote(directory: string, note: RecoveryNote): Promise<void> {
  await writeJsonFile(directory, NOTE_FILE, note);
}

/** Returns `null` unless the store's current cluster was created by `recoverQuorum`. */
export async function readRecoveryNote(directory: string, { clusterId }: StoreIdentity): Promise<RecoveryNote | null> {
  // Not validated: the note is only displayed.
  const note = (await readJsonFile(directory, NOTE_FILE)) as RecoveryNote | null | undefined;
  return note?.newClusterId === clusterId ? note : null;
}
