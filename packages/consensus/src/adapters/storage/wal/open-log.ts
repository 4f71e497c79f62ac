/** Opens a log for reading and writing: creates a new log, or recovers and repairs an existing one. */
import { join } from 'node:path';
import { CorruptionError, StorageError } from '../../../base/errors.ts';
import type { TimerHandle } from '../../../base/ports/clock.ts';
import type { LogStoreOpenOptions, StoreIdentity } from '../../../base/ports/log-store.ts';
import { checkOwner } from '../../../base/storage/store-identity.ts';
import type { Entry } from '../../../core/entry.ts';
import type { LogIndex } from '../../../core/ids.ts';
import { isMissing } from '../../system/file-io.ts';
import { HighWaterFile } from './high-water-mark.ts';
import {
  BATCH_HEADER_BYTES,
  encodeSuccessor,
  putEndMarker,
  SUCCESSOR_AT,
  segmentName,
  storeCrcOf,
} from './log-format.ts';
import { LogImage } from './log-image.ts';
import { LogReader } from './log-reader.ts';
import { LogWriter } from './log-writer.ts';
import { LogRecovery, type RecoveredLog } from './recover-log.ts';
import { SegmentWriter, type SegmentWriterDeps } from './segment-writer.ts';

interface OpenedLogDeps {
  readonly image: LogImage;
  readonly identity: StoreIdentity;
  readonly segments: SegmentWriter;
  readonly highWater: HighWaterFile;
  readonly reader: LogReader;
  readonly sizes: RecoveredLog['sizes'];
  readonly warning: string | undefined;
  readonly onCleanupFailure: LogStoreOpenOptions['onCleanupFailure'];
}

/** An open log: its metadata, its writer and its reader. */
export class OpenedLog {
  /** The metadata of the durable log. */
  readonly image: LogImage;
  /** The identity and the sizes of the log at the time it was opened. */
  readonly identity: StoreIdentity;
  readonly sizes: RecoveredLog['sizes'];
  readonly warning: string | undefined;
  readonly writer: LogWriter;
  readonly #segments: SegmentWriter;
  readonly #highWater: HighWaterFile;
  readonly #reader: LogReader;
  readonly #onCleanupFailure: OpenedLogDeps['onCleanupFailure'];
  /** The numbers of the segments whose removal has failed. */
  readonly #undropped: number[] = [];
  #firstSegment: number;
  #dropping: Promise<void> = Promise.resolve();

  constructor({ image, identity, sizes, segments, highWater, reader, warning, onCleanupFailure }: OpenedLogDeps) {
    this.image = image;
    this.identity = identity;
    this.sizes = sizes;
    this.warning = warning;
    this.writer = new LogWriter(image, segments, highWater);
    this.#highWater = highWater;
    this.#segments = segments;
    this.#reader = reader;
    this.#onCleanupFailure = onCleanupFailure;
    this.#firstSegment = image.positions.all[0]?.segment ?? segments.number;
  }

  /** Implements `LogStore.read`. The result reflects all writes that were queued before the call. */
  async read(
    { fromIndex, toIndex }: { readonly fromIndex: LogIndex; readonly toIndex: LogIndex },
    maxBytes: number,
  ): Promise<readonly Entry[]> {
    if (this.writer.isChanging(toIndex)) {
      // Wait for the queued writes. A failure is ignored: the write's caller gets it, and earlier data is still
      // readable.
      await this.writer.write(null).catch(() => undefined);
    }
    const { image } = this;
    const { removalCount } = image;
    const { last, lastPurged } = image.bounds;
    const range = {
      fromIndex: Math.max(fromIndex, lastPurged.index + 1),
      toIndex: Math.min(toIndex, last.index + 1),
    };
    if (range.fromIndex >= range.toIndex) {
      return [];
    }
    try {
      const entries = await this.#reader.read(image.positions, range, maxBytes);
      if (removalCount === image.removalCount) {
        return entries;
      }
    } catch (error) {
      if (removalCount === image.removalCount) {
        throw error;
      }
    }
    // Read again, because a purge or truncation during the read may have overwritten the entries.
    return await this.read({ fromIndex, toIndex }, maxBytes);
  }

  /**
   * Checks that the log can be truncated at `index` without splitting an entry that occupies several indexes. This
   * reads the entry from disk, because not every entry's position is in memory. No write may be in progress.
   * @throws StorageError if `index` lies within a durable entry, and is not the first index of the log
   */
  async requireEntryStart(index: LogIndex): Promise<void> {
    const { bounds, positions } = this.image;
    if (index <= bounds.lastPurged.index + 1) {
      return;
    }
    const [entry] = await this.#reader
      .read(positions, { fromIndex: index, toIndex: index + 1 }, 0)
      .catch((error: unknown) => {
        // Skip the check if the entry is corrupt, so that a truncation can still remove it.
        if (error instanceof CorruptionError) {
          return [];
        }
        throw error;
      });
    if (entry !== undefined && entry.logId.index < index) {
      throw new StorageError(`cannot truncate from ${index}, within the entry at ${entry.logId.index}`);
    }
  }

  /** False if the segment that is being written was removed or replaced. */
  isCurrentFilePresent(): Promise<boolean> {
    return this.#segments.isCurrentFilePresent();
  }

  /**
   * Recycles the segments that contain only purged entries. A failed removal is retried by the next call.
   * @param watch Starts a timer when the removal of a segment begins. The timer is cancelled when the removal ends.
   */
  dropPurged(watch: (number: number) => TimerHandle | undefined): void {
    const firstNeeded = this.image.positions.all[0]?.segment ?? this.#segments.number;
    const numbers = this.#undropped.splice(0);
    for (let number = this.#firstSegment; number < firstNeeded; number += 1) {
      numbers.push(number);
    }
    for (const number of numbers) {
      this.#dropping = this.#dropping.then(() => this.#drop(number, watch(number)));
    }
    this.#firstSegment = Math.max(this.#firstSegment, firstNeeded);
  }

  async close(): Promise<void> {
    try {
      await this.writer.close();
    } catch {
      // The caller of the failed write already has the error.
    }
    await this.#dropping;
    await this.#reader.close();
    await this.#segments.close();
    await this.#highWater.close();
  }

  async #drop(number: number, overdue: TimerHandle | undefined): Promise<void> {
    try {
      await this.#reader.forget(number);
      await this.#segments.drop(number);
    } catch (error) {
      if (!isMissing(error)) {
        this.#undropped.push(number);
      }
      this.#onCleanupFailure?.(error);
    } finally {
      overdue?.cancel();
    }
  }
}

/**
 * Opens the log in a locked directory, and creates it if there is none.
 * @throws IdentityError if the log belongs to another node or cluster
 * @throws CorruptionError, StorageError
 */
export async function openLog(deps: SegmentWriterDeps, options: LogStoreOpenOptions): Promise<OpenedLog> {
  const { fileSystem, directory } = deps;
  const recovered = await new LogRecovery(fileSystem, directory).recover();
  const image = recovered?.image ?? new LogImage();
  const { nodeId, clusterName, newInstanceId, onCleanupFailure } = options;
  const identity = recovered?.identity ?? { nodeId, instanceId: newInstanceId, clusterId: null, clusterName };
  checkOwner(identity, options, directory);
  const segments = new SegmentWriter(deps);
  const highWater = await HighWaterFile.open(deps, {
    storeCrc: storeCrcOf(identity),
    isMissing: !recovered?.highWater,
  });
  try {
    if (recovered === null) {
      image.identity = identity;
      await highWater.save({ batchNumber: 0, hardState: image.hardState });
      await new LogWriter(image, segments, highWater).begin();
    } else {
      await repair({ segments, highWater }, deps, recovered);
    }
  } catch (error) {
    await segments.close();
    await highWater.close();
    throw error;
  }
  const reader = new LogReader(fileSystem, directory);
  const warning = warningOf(deps, recovered);
  const sizes = recovered?.sizes ?? [];
  return new OpenedLog({ image, identity, sizes, segments, highWater, reader, warning, onCleanupFailure });
}

type LogFiles = Pick<OpenedLogDeps, 'segments' | 'highWater'>;

function warningOf({ directory }: SegmentWriterDeps, recovered: RecoveredLog | null): string | undefined {
  if (recovered === null || recovered.loss === null) {
    return undefined;
  }
  const { segment, loss, image } = recovered;
  const outcome =
    image.hardState.lostUpTo === null
      ? 'no entries were lost'
      : 'entries may be lost, and are recovered if another node has them';
  return `${join(directory, segmentName(segment.number))}: ${loss}; ${outcome}`;
}

/**
 * Prepares a recovered log for new writes.
 *
 * If recovery found that entries may be lost, it has noted that in the hard state as a *loss mark*. Preparing the log
 * overwrites the evidence of the loss. The hard state is therefore saved in the high-water file first, and in the log
 * afterwards. After a crash in between, the next start finds the loss mark in the high-water file.
 */
async function repair(files: LogFiles, deps: SegmentWriterDeps, recovered: RecoveredLog): Promise<void> {
  const { segments, highWater } = files;
  const { image, end, loss } = recovered;
  const { hardState } = image;
  if (loss !== null) {
    await highWater.save({ batchNumber: end.batchNumber - 1, hardState });
  }
  await resumeWriting(files, deps, recovered);
  if (loss !== null) {
    await new LogWriter(image, segments, highWater).write({ type: 'hard-state', hardState });
  }
  await highWater.advance({ batchNumber: segments.lastBatchNumber, hardState });
}

/**
 * Positions the writer at the end of the recovered log, and makes the recovered data durable before the node uses it.
 *
 * A sync would not be enough: after a failed write, the page cache may still show the data, and the next sync may
 * succeed without writing it. The last batch is therefore written again. If that batch is the first of its segment, the
 * whole segment is created again.
 */
async function resumeWriting(
  { segments, highWater }: LogFiles,
  deps: SegmentWriterDeps,
  recovered: RecoveredLog,
): Promise<void> {
  const { fileSystem, directory } = deps;
  const { image, segment, end, lastBatch, hasPredecessor, unneeded, hasPreallocated } = recovered;
  if (hasPreallocated) {
    await segments.adoptPreallocated();
  }
  const before = segment.number - 1;
  const firstNumber = image.positions.all[0]?.segment ?? segment.number;
  const predecessor = hasPredecessor
    ? await fileSystem.openForDurableWriting(join(directory, segmentName(before)))
    : null;
  if (lastBatch === null) {
    const sizeBytes = (await predecessor?.sizeBytes()) ?? 0;
    const current = { ...segment, number: before, sizeBytes, file: predecessor };
    segments.resume(current, { ...end, batchNumber: end.batchNumber - 1 }, firstNumber);
    await new LogWriter(image, segments, highWater).begin();
  } else {
    await predecessor?.write(SUCCESSOR_AT, encodeSuccessor(segment.number));
    await predecessor?.close();
    const file = await fileSystem.openForDurableWriting(join(directory, segmentName(segment.number)));
    segments.resume({ ...segment, file }, end, firstNumber);
    const marker = new Uint8Array(BATCH_HEADER_BYTES);
    putEndMarker(marker, { number: end.batchNumber - 1, upTo: image.bounds.last }, segment.crc);
    await file.write(lastBatch.offset, Buffer.concat([lastBatch.bytes, marker]));
  }
  for (const number of unneeded) {
    await segments.drop(number);
  }
}
