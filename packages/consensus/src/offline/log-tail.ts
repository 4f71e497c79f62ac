/** Finds and reads the committed entries that lead from a backup to a later moment, for `restoreBackup` with `until`. */

import { readChecksums } from '../adapters/storage/snapshots/checksum-file.ts';
import type { LogView } from '../adapters/storage/wal/log-view.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { CorruptionError, IdentityError } from '../base/errors.ts';
import type { StateChecksum } from '../base/ports/state-machine.ts';
import { storeName } from '../base/storage/store-identity.ts';
import { encodeBatch, requestsOf, tagOf } from '../codec/batch.ts';
import { type Entry, lastIndexOf, lastLogIdOf, normalEntry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { BackupHeader } from './backup.ts';
import { addressesOf } from './new-cluster.ts';
import { type OfflineOptions, ProgressTracker } from './progress.ts';
import { type StoragePaths, type StorageScan, scanStorage } from './scan.ts';
import { decodeScanned, listDirectory } from './scan-files.ts';

/** The entries that a restore with `until` has taken from a node's log. */
export interface RestoredTail {
  /** The node's data directory. */
  readonly directory: string;
  /** The last entry that the copy has; that of the backup if it needs none from the log. */
  readonly lastLogId: LogId;
  /** The log's time at that entry, in ms since 1970. */
  readonly lastTimeMs: number;
  /**
   * The node's last checksum of its state among these entries. The copy does not start unless it computes the same one.
   * `null` if the node has none.
   */
  readonly checksum: StateChecksum | null;
}

export interface TailSource {
  readonly paths: StoragePaths;
  readonly view: LogView;
  readonly backup: BackupHeader;
}

type End = Pick<RestoredTail, 'lastLogId' | 'lastTimeMs'>;

/**
 * Checks that the log continues the backup, and finds the last entry before `until`. Also returns the addresses that
 * members have had since the backup.
 * @throws IdentityError if the log is of another cluster or history
 * @throws RangeError if the backup and the committed entries do not reach `until`
 * @throws CorruptionError if an entry before `until` is corrupt
 */
export async function findTail(
  source: TailSource,
  until: Date | LogIndex,
  options: OfflineOptions,
): Promise<{ readonly tail: RestoredTail; readonly addresses: readonly string[] }> {
  const { paths, view, backup } = source;
  const { identity } = view.log;
  if (identity.clusterId !== backup.source.clusterId) {
    throw new IdentityError(
      `the backup is of cluster ${backup.source.clusterId}, but ${paths.directory} belongs to cluster ${identity.clusterId ?? 'none'}: pass a backup and a node of one cluster`,
    );
  }
  // The node's state is not opened, so it may be anywhere, or damaged.
  const scan = await scanStorage({ paths, view, fromIndex: backup.lastLogId.index, ignoresState: true }, options);
  await checkContinues(source, scan);
  const checksums = await checksumsInLog(scan);
  // The saved commit position lags on an idle node. A checksum proves that its entry was applied.
  const proofs = [scan.committed, scan.savedCommitted].filter((id) => isInLog(scan, id));
  const committedIndex = Math.max(0, ...[...proofs, ...checksums.map(({ at }) => at)].map(({ index }) => index));
  const end = await findEnd(source, until, committedIndex, options);
  const isReplayed = ({ at }: StateChecksum): boolean =>
    at.index > backup.lastLogId.index && at.index <= end.lastLogId.index;
  const memberships = [backup.snapshot.meta.membership, ...scan.log.memberships];
  return {
    tail: { directory: paths.directory, ...end, checksum: checksums.find(isReplayed) ?? null },
    addresses: memberships.flatMap(({ membership }) => addressesOf(membership).map(([, address]) => address)),
  };
}

/**
 * Yields the entries after the backup up to `lastIndex`, several at a time. The last loses its requests after that index.
 * @throws CorruptionError
 */
export async function* readTail(
  { view, backup }: TailSource,
  lastIndex: LogIndex,
  progress: ProgressTracker,
): AsyncGenerator<readonly Entry[], void> {
  const fromIndex = backup.lastLogId.index + 1;
  if (lastIndex < fromIndex) {
    return;
  }
  progress.begin('log', lastIndex + 1 - fromIndex, 'entries');
  for await (const records of view.from(fromIndex)) {
    const entries: Entry[] = [];
    for (const record of records.filter(({ index }) => index <= lastIndex)) {
      const decoded = decodeScanned(record, lastIndex + 1);
      if (typeof decoded === 'string') {
        // The caller may need only the entries before this one.
        yield entries;
        throw new CorruptionError(`${view.directory}, index ${record.index}: ${decoded}: use the log of another node`);
      }
      const entry = cutAfter(decoded.entry, lastIndex);
      entries.push(entry);
      await progress.advance(entry.count, decoded.bytes.byteLength);
    }
    yield entries;
    if (records.some(({ toIndex }) => toIndex > lastIndex)) {
      break;
    }
  }
  progress.end();
}

/** The batch keeps its tag, from which the randomness of its requests is derived. */
function cutAfter(entry: Entry, lastIndex: LogIndex): Entry {
  if (lastIndexOf(entry) <= lastIndex) {
    return entry;
  }
  const { logId, timeMs, payload, count } = entry;
  const requests = requestsOf(payload, count).slice(0, lastIndex + 1 - logId.index);
  return normalEntry(logId, timeMs, encodeBatch(tagOf(payload), requests), requests.length);
}

/** Two logs of one cluster that have an entry with the same term and index agree up to that entry (§5.3). */
async function checkContinues({ paths, view, backup }: TailSource, { lastPurged, log }: StorageScan): Promise<void> {
  const { term, index } = backup.lastLogId;
  if (lastPurged.index > index) {
    throw new RangeError(
      `${paths.directory} no longer has entries ${index + 1} to ${lastPurged.index}, which follow the backup. ` +
        `The earliest that its log can reach is before entry ${lastPurged.index + 1}${await timeOfFirst(view)}, with a backup that includes entry ${lastPurged.index}. ` +
        `This backup alone has the state of ${formatTime(backup.lastTimeMs)}. Try the log of another node, and set maxLogBytesSinceBackup for the next time`,
    );
  }
  const found = lastPurged.index === index ? lastPurged : log.logIdAt(index);
  if (found === null && index <= view.log.image.bounds.last.index) {
    throw new CorruptionError(`${view.directory}: entry ${index} is corrupt: use the log of another node`);
  }
  if (found === null) {
    throw new RangeError(
      `the log of ${paths.directory} ends at entry ${log.lastLogId.index}, before the backup's entry ${index}: pass an earlier backup, or the log of another node`,
    );
  }
  if (found.term !== term) {
    throw new IdentityError(
      `the backup ends at entry ${term}:${index}, but ${paths.directory} has ${found.term}:${index}, so its log does not continue the backup: use the log of another node`,
    );
  }
}

async function timeOfFirst(view: LogView): Promise<string> {
  for await (const [record] of view.from(view.log.image.bounds.lastPurged.index + 1)) {
    if (record !== undefined) {
      const decoded = decodeScanned(record, record.toIndex);
      return typeof decoded === 'string' ? '' : ` (${formatTime(decoded.entry.timeMs)})`;
    }
  }
  return '';
}

/** Returns the node's checksums whose entries the log has, newest first. */
async function checksumsInLog(scan: StorageScan): Promise<readonly StateChecksum[]> {
  const { paths, identity } = scan;
  const file = { fileSystem: systemFileSystem, directory: paths.snapshots, owner: storeName(identity) };
  const checksums = (await listDirectory(paths.snapshots)) === null ? [] : await readChecksums(file);
  return checksums.filter(({ at }) => isInLog(scan, at));
}

function isInLog({ log }: StorageScan, { term, index }: LogId): boolean {
  return log.logIdAt(index)?.term === term;
}

/** A time is reached only if a committed entry is not earlier. Otherwise, the log may lack entries before that time. */
async function findEnd(
  source: TailSource,
  until: Date | LogIndex,
  committedIndex: LogIndex,
  options: OfflineOptions,
): Promise<End> {
  const { paths, backup } = source;
  const [untilIndex, untilMs] =
    typeof until === 'number' ? [until, Number.POSITIVE_INFINITY] : [Number.POSITIVE_INFINITY, until.getTime()];
  const wanted = typeof until === 'number' ? `entry ${until}` : formatTime(untilMs);
  let end: End = { lastLogId: backup.lastLogId, lastTimeMs: backup.lastTimeMs };
  const earliest = `entry ${end.lastLogId.index + 1}, or ${formatTime(end.lastTimeMs + 1)}`;
  if (untilIndex <= end.lastLogId.index || untilMs <= end.lastTimeMs) {
    throw new RangeError(
      `the backup is not from before ${wanted}. The earliest that it can reach is before ${earliest}: pass an earlier backup`,
    );
  }
  for await (const entries of readTail(
    source,
    Math.min(committedIndex, untilIndex - 1),
    new ProgressTracker(options),
  )) {
    for (const entry of entries) {
      if (entry.timeMs >= untilMs) {
        return end;
      }
      end = { lastLogId: lastLogIdOf(entry), lastTimeMs: entry.timeMs };
    }
  }
  if (end.lastLogId.index !== untilIndex - 1) {
    throw new RangeError(
      `the entries that ${paths.directory} knows to be committed do not reach ${wanted}. The earliest that they can reach is before ${earliest}, ` +
        `and the latest is before entry ${end.lastLogId.index + 1}, with the last write of ${formatTime(end.lastTimeMs)}`,
    );
  }
  return end;
}

function formatTime(timeMs: number): string {
  const date = new Date(timeMs);
  return Number.isNaN(date.getTime()) ? `${timeMs} ms` : date.toISOString();
}
