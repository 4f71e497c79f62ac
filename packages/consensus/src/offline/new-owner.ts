/** What makes a store the beginning of a new cluster. */

import { encodeRecovery } from '../apply/session-bytes.ts';
import { makeClusterId } from '../base/cluster-id.ts';
import { describeValue } from '../base/errors.ts';
import { type Entry, membershipEntry, normalEntry } from '../core/entry.ts';
import { COUNTER_MAX, isNodeId, type LogId, type LogIndex, type NodeId, type Term } from '../core/ids.ts';
import type { BasicNode, JsonValue, Membership } from '../core/membership/membership.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { systemClock, systemRandom } from '../system/system-ports.ts';

/** `former`: whose data it takes over. */
export function newClusterId(instanceId: string, former: StoreIdentity): string {
  return makeClusterId({ instanceId, uniqueId: systemRandom.uniqueId(), formerId: former.clusterId });
}

export interface OnlyVoter {
  readonly nodeId: NodeId;
  readonly address: string;
  readonly instanceId: string;
  readonly metadata: JsonValue | null;
}

/** A cluster of one. */
export function membershipOf({ nodeId, address, instanceId, metadata }: OnlyVoter): Membership {
  const node: BasicNode = { addr: address, instanceId, metadata };
  return { configs: [[nodeId]], nodes: new Map([[nodeId, node]]), retainRemoved: false };
}

/** @throws RangeError, TypeError */
export function checkNode(nodeId: NodeId, address: string): void {
  if (!isNodeId(nodeId)) {
    throw new RangeError(`node id ${describeValue(nodeId)} is not a positive safe integer`);
  }
  if (address === '' || /\s/.test(address)) {
    throw new TypeError(`the address of node ${nodeId} must be a text without white space, such as 127.0.0.1:9000`);
  }
}

/** Later terms were not reached by elections. A new cluster leaves them behind, so that it can go on for ever. */
const TERM_MAX = COUNTER_MAX / 2;

/** Shared by `restoreBackup` and `recoverQuorum`. */
export interface BumpOptions {
  /**
   * The index after which the new cluster's log continues; everything up to it counts as compacted. It must exceed every
   * log index, revision and fencing token that was ever handed out from this data, also by an earlier recovery.
   * Default: this machine's wall clock in microseconds since 1970. With 0 the log continues where it ends, so positions
   * and fencing tokens repeat.
   */
  readonly bumpIndex?: LogIndex | undefined;
}

const MICROSECONDS_PER_MS = 1000;

/**
 * Returns the checked `bumpIndex` for data that ends at `lastIndex`. The default comes from the clock, because a backup
 * does not know how far the cluster got afterwards, nor whether it was restored before.
 * @throws RangeError when it is not above `lastIndex`, or too large
 */
export function recoveryIndex({ lastIndex, bumpIndex }: BumpOptions & { readonly lastIndex: LogIndex }): LogIndex {
  const index = bumpIndex ?? Math.floor(systemClock.wallMs()) * MICROSECONDS_PER_MS;
  if (bumpIndex === 0 || (index > lastIndex && index < COUNTER_MAX)) {
    return index;
  }
  const range = `must be above the last log index, ${lastIndex}, and below ${COUNTER_MAX}`;
  throw new RangeError(
    bumpIndex === undefined
      ? `the wall clock in microseconds, ${index}, ${range}: correct the clock, or set bumpIndex (--bump-index)`
      : `bumpIndex ${index} ${range}`,
  );
}

/** Where the log of a recovered node ends, and where it continues. */
export interface RecoveredEnd {
  /** The last entry that the recovery appends. */
  readonly lastLogId: LogId;
  /** See `BumpOptions`. */
  readonly bumpIndex: LogIndex;
}

/**
 * Plans the entries after `last`. They get an unused term, unless the range of terms is exhausted. The term is bumped
 * along with the index, by default to the time in milliseconds, since applications use terms as fencing tokens, too.
 * @throws RangeError as `recoveryIndex`
 */
export function recoveredEnd(last: LogId, term: Term, options: BumpOptions): RecoveredEnd {
  const lastIndex = last.index + (options.bumpIndex === 0 ? 1 : 2);
  const bumpIndex = recoveryIndex({ lastIndex, bumpIndex: options.bumpIndex });
  const usedTerm = Math.max(term > TERM_MAX ? 0 : term, last.term, Math.floor(bumpIndex / MICROSECONDS_PER_MS));
  return { lastLogId: { term: usedTerm + 1, index: lastIndex }, bumpIndex };
}

/** The new membership, then the recovery entry that makes the node bump its index when it starts. */
export function recoveryEntries(
  { lastLogId, bumpIndex }: RecoveredEnd,
  membership: Membership,
  lastTimeMs: number,
): readonly Entry[] {
  const timeMs = Math.max(lastTimeMs, systemClock.wallMs());
  if (bumpIndex === 0) {
    return [membershipEntry(lastLogId, timeMs, membership)];
  }
  return [
    membershipEntry({ ...lastLogId, index: lastLogId.index - 1 }, timeMs, membership),
    normalEntry(lastLogId, timeMs, encodeRecovery(bumpIndex)),
  ];
}

/** The position in the log of a new cluster. */
export function ownLogId({ term, index }: LogId): LogId {
  return { term: Math.min(term, TERM_MAX), index };
}
