/** A read-only view of a log at one moment, for other processes. It takes no lock. */
import { join } from 'node:path';
import { CorruptionError, StorageError } from '../../base/errors.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { OpenFile } from '../../ports/file-system.ts';
import { systemFileSystem } from '../../system/system-file-system.ts';
import { checkedFileSystem, isMissing } from '../file-io.ts';
import { FrameCursor, SEGMENT_HEADER_BYTES, SUCCESSOR_AT, segmentName } from './log-format.ts';
import type { EntryPosition } from './log-image.ts';
import { LogRecovery, type RecoveredLog } from './recover-log.ts';

/** A running node may change the files during a read, so an inconsistency is retried. */
const ATTEMPTS_MAX = 10;

const CHUNK_BYTES: number = 1024 * 1024;

const fileSystem = checkedFileSystem(systemFileSystem);

/** What lies where an entry should be. */
export type ScannedRecord =
  /** Its record, which was not checked yet. */
  | { readonly type: 'record'; readonly index: LogIndex; readonly bytes: Uint8Array; readonly position: EntryPosition }
  /** The entries before `toIndex` can't be found. */
  | { readonly type: 'corrupt'; readonly index: LogIndex; readonly toIndex: LogIndex; readonly problem: string };

/** The node dropped a segment while it was read. */
class SegmentDroppedError extends StorageError {}

export class LogView {
  readonly directory: string;
  /** A node has it open. */
  readonly isInUse: boolean;
  /** All but the entries. */
  readonly log: RecoveredLog;
  readonly #files = new Map<number, { readonly file: OpenFile; readonly header: Uint8Array }>();

  private constructor(directory: string, isInUse: boolean, log: RecoveredLog) {
    this.directory = directory;
    this.isInUse = isInUse;
    this.log = log;
  }

  /**
   * Hands a view to `read`, and starts over if a running node drops what is being read.
   * @throws StorageError when there is no log, or it can't be read
   * @throws CorruptionError when the end of the log, or what describes it, is damaged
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

  /** Yields the log from this index on, in pieces, continuing past any damage. */
  async *from(index: LogIndex): AsyncGenerator<readonly ScannedRecord[], void> {
    const { bounds, positions } = this.log.image;
    const runs = positions.all.slice(positions.slotOf(index));
    for (const [slot, position] of runs.entries()) {
      const toIndex = runs[slot + 1]?.index ?? bounds.last.index + 1;
      for await (const found of this.#run(position, toIndex)) {
        yield found.filter((each) => each.index >= index);
      }
    }
  }

  /** Entries that follow each other in one file. */
  async *#run(position: EntryPosition, toIndex: LogIndex): AsyncGenerator<readonly ScannedRecord[], void> {
    let [{ offset, index }, length] = [position, CHUNK_BYTES];
    while (index < toIndex) {
      const bytes = await this.#read(position.segment, offset, length);
      const cursor = new FrameCursor(bytes, 0, (problem) => new CorruptionError(problem));
      const found: ScannedRecord[] = [];
      try {
        while (index < toIndex && cursor.next()) {
          if (cursor.type === 'entry') {
            checkIndex(cursor, index);
            const at = { index, segment: position.segment, offset: offset + cursor.start };
            found.push({ type: 'record', index, bytes: bytes.subarray(cursor.start, cursor.end), position: at });
            index += 1;
          }
        }
        if (index < toIndex && bytes.byteLength < length) {
          throw new CorruptionError('the file ends there');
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

  /** A segment that is used again begins with another header. */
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
      `${this.directory}: the node drops entries faster than they are read: try again later`,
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
      throw new StorageError(`${directory}: the log is empty, nothing was stored`);
    } catch (error) {
      const isTransient = isMissing(error) || (isInUse && error instanceof CorruptionError);
      if (!isTransient || attempt === ATTEMPTS_MAX) {
        throw error;
      }
    }
  }
}

/** Omits the successor field, which is written later. */
async function headerOf(file: OpenFile): Promise<Uint8Array> {
  return (await file.read(0, SEGMENT_HEADER_BYTES)).subarray(0, SUCCESSOR_AT);
}

function checkIndex(cursor: FrameCursor, index: LogIndex): void {
  const found = cursor.logId().index;
  if (found !== index) {
    throw new CorruptionError(`the record there says it is entry ${found}`);
  }
}
