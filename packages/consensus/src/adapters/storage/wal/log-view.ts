/** A read-only, point-in-time view of a log, for tools in other processes. It does not take the directory lock. */
import { join } from 'node:path';
import { CorruptionError, StorageError } from '../../../base/errors.ts';
import type { OpenFile } from '../../../base/ports/file-system.ts';
import type { LogIndex } from '../../../core/ids.ts';
import { checkedFileSystem, isMissing } from '../../system/file-io.ts';
import { systemFileSystem } from '../../system/system-file-system.ts';
import { FrameCursor, SEGMENT_HEADER_BYTES, SUCCESSOR_AT, segmentName } from './log-format.ts';
import type { EntryPosition } from './log-image.ts';
import { LogRecovery, type RecoveredLog } from './recover-log.ts';

/** The maximum number of attempts to read the log. An attempt can fail because a running node changes the files. */
const ATTEMPTS_MAX = 10;

const CHUNK_BYTES: number = 1024 * 1024;

const fileSystem = checkedFileSystem(systemFileSystem);

/** The result of scanning for the entry that occupies `[index, toIndex)`. */
export type ScannedRecord = { readonly index: LogIndex; readonly toIndex: LogIndex } & (
  | /** The entry's record. Its checksum has not been verified. */
  { readonly type: 'record'; readonly bytes: Uint8Array; readonly position: EntryPosition }
  /** The entries in this range cannot be located. */
  | { readonly type: 'corrupt'; readonly problem: string }
);

/** The running node dropped or recycled a segment while the view was reading it. */
class SegmentDroppedError extends StorageError {}

export class LogView {
  readonly directory: string;
  /** True if a running node has the log open. */
  readonly isInUse: boolean;
  /** The recovered metadata of the log. */
  readonly log: RecoveredLog;
  readonly #files = new Map<number, { readonly file: OpenFile; readonly header: Uint8Array }>();

  private constructor(directory: string, isInUse: boolean, log: RecoveredLog) {
    this.directory = directory;
    this.isInUse = isInUse;
    this.log = log;
  }

  /**
   * Calls `read` with a view. If a running node drops a segment that is being read, calls it again with a new view.
   * @throws StorageError if there is no log, or it cannot be read
   * @throws CorruptionError if the last segment or a segment header is corrupt
   */
  static async use<T>(directory: string, isInUse: boolean, read: (view: LogView) => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt += 1) {
      const view = new LogView(directory, isInUse, await recover(directory, isInUse));
      try {
        return await read(view);
      } catch (error) {
        if (!(error instanceof SegmentDroppedError) || attempt === ATTEMPTS_MAX) {
          throw error;
        }
      } finally {
        await view.#close();
      }
    }
  }

  /**
   * Yields the records, starting with the record that contains `index`. After a corrupt record, the scan resumes at the
   * next entry whose file position is known.
   */
  async *from(index: LogIndex): AsyncGenerator<readonly ScannedRecord[], void> {
    const { bounds, positions } = this.log.image;
    const runs = positions.all.slice(positions.slotOf(index));
    for (const [slot, position] of runs.entries()) {
      const toIndex = runs[slot + 1]?.index ?? bounds.last.index + 1;
      for await (const found of this.#run(position, toIndex)) {
        yield found.filter((each) => each.toIndex > index);
      }
    }
  }

  /** Scans the consecutive entries that start at one indexed position. */
  async *#run(position: EntryPosition, toIndex: LogIndex): AsyncGenerator<readonly ScannedRecord[], void> {
    let { offset, index } = position;
    let length = CHUNK_BYTES;
    while (index < toIndex) {
      const bytes = await this.#read(position.segment, offset, length);
      const cursor = new FrameCursor(bytes, 0, (problem) => new CorruptionError(problem));
      const found: ScannedRecord[] = [];
      try {
        while (index < toIndex) {
          const hasFrame = cursor.next();
          if (!hasFrame) {
            break;
          }
          if (cursor.type === 'entry') {
            const at = { index, segment: position.segment, offset: offset + cursor.start };
            const record = bytes.subarray(cursor.start, cursor.end);
            const nextIndex = checkedEnd(cursor, index, toIndex);
            found.push({ type: 'record', index, toIndex: nextIndex, bytes: record, position: at });
            index = nextIndex;
          }
        }
        if (index < toIndex && bytes.byteLength < length) {
          throw new CorruptionError('unexpected end of file');
        }
      } catch (error) {
        const problem = `${segmentName(position.segment)}, byte ${offset + cursor.start}: ${(error as Error).message}`;
        yield [...found, { type: 'corrupt', index, toIndex, problem }];
        return;
      }
      yield found;
      offset += cursor.start;
      length = Math.max(CHUNK_BYTES, cursor.end - cursor.start);
    }
  }

  /** Reads from a segment, then checks that its header is unchanged. A recycled file has a different header. */
  async #read(segment: number, offset: number, length: number): Promise<Uint8Array> {
    const { file, header } = this.#files.get(segment) ?? (await this.#open(segment));
    const bytes = await file.read(offset, length);
    if (Buffer.compare(await headerOf(file), header) !== 0) {
      throw this.#segmentDropped();
    }
    return bytes;
  }

  async #open(segment: number): Promise<{ readonly file: OpenFile; readonly header: Uint8Array }> {
    let file: OpenFile;
    try {
      file = await fileSystem.openForReading(join(this.directory, segmentName(segment)));
    } catch (error) {
      throw isMissing(error) ? this.#segmentDropped() : error;
    }
    const opened = { file, header: await headerOf(file) };
    this.#files.set(segment, opened);
    return opened;
  }

  #segmentDropped(): SegmentDroppedError {
    return new SegmentDroppedError(
      `${this.directory}: the node purges entries faster than they can be read: try again later`,
    );
  }

  async #close(): Promise<void> {
    for (const { file } of this.#files.values()) {
      await file.close();
    }
  }
}

async function recover(directory: string, isInUse: boolean): Promise<RecoveredLog> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      const log = await new LogRecovery(fileSystem, directory).recover();
      if (log !== null) {
        return log;
      }
      throw new StorageError(`${directory}: the log is empty (no segment files)`);
    } catch (error) {
      const mayBeWriteInProgress = isInUse && error instanceof CorruptionError;
      const isTransient = isMissing(error) || mayBeWriteInProgress;
      if (!isTransient || attempt === ATTEMPTS_MAX) {
        throw error;
      }
    }
  }
}

/** Reads a segment's header without the successor field, which changes when the next segment is started. */
async function headerOf(file: OpenFile): Promise<Uint8Array> {
  return (await file.read(0, SEGMENT_HEADER_BYTES)).subarray(0, SUCCESSOR_AT);
}

/** Returns the index after the cursor's entry, which must begin at `index` and end before `toIndex`. */
function checkedEnd(cursor: FrameCursor, index: LogIndex, toIndex: LogIndex): LogIndex {
  const { logId, count } = cursor.extent();
  if (logId.index !== index) {
    throw new CorruptionError(`found the record of entry ${logId.index} instead`);
  }
  if (index + count > toIndex) {
    throw new CorruptionError(`the record extends beyond index ${toIndex - 1}`);
  }
  return index + count;
}
