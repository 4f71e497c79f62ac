/** A log store in one text file. It is short enough to read, and fulfils the whole contract. */
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { tryLock } from 'fs-native-extensions';
import {
  ConsensusError,
  CorruptionError,
  IdentityError,
  type LogId,
  type LogIndex,
  StorageError,
} from 'zlayer-consensus';
import type {
  Entry,
  HardState,
  LogStore,
  LogStoreOpenOptions,
  LogStoreState,
  StoreIdentity,
} from 'zlayer-consensus/ports';
import { canFollow, lastIndexOf, lastLogIdOf, withLossMark } from 'zlayer-consensus/ports';
import { decodeLine, encodeLine, type LogWrite, linesOf, wasClosed } from './log-lines.ts';

const NOTHING: LogId = { term: 0, index: 0 };

/** A write that is not durable yet. */
interface Waiting {
  readonly write: LogWrite;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export class OwnLogStore implements LogStore {
  readonly isDurable = true;
  readonly #directory: string;
  readonly #path: string;
  #file: FileHandle | null = null;
  /** The number of the next line. */
  #nextLine = 0;
  #identity: StoreIdentity | null = null;
  #hardState: HardState = { term: 0, votedFor: null, promiseMs: 0, lostUpTo: null };
  #committed = NOTHING;
  #lastPurged = NOTHING;
  #entries: Entry[] = [];
  #waiting: Waiting[] = [];
  /** Resolves when all pending writes are done; `null` if there are none. */
  #writing: Promise<void> | null = null;
  #failure: StorageError | null = null;
  #closing: Promise<void> | null = null;

  /** `directory` must exist. */
  constructor(directory: string) {
    this.#directory = directory;
    this.#path = join(directory, 'log.v1');
  }

  async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    try {
      const file = await open(this.#path, 'a+');
      this.#file = file;
      if (!tryLock(file.fd, { exclusive: true })) throw new StorageError(`${this.#path} is open already`);
      await syncDirectory(this.#directory);
      await this.#load(file);
      return await this.#takeOwner(options);
    } catch (error) {
      await this.#file?.close();
      this.#file = null;
      if (ConsensusError.is(error)) throw error;
      throw new StorageError(`${this.#path} can't be opened: ${String(error)}`, error);
    }
  }

  async #load(file: FileHandle): Promise<void> {
    const bytes = await file.readFile();
    const isComplete = wasClosed(bytes);
    for (const { start, end } of linesOf(bytes)) {
      const line = decodeLine(bytes.subarray(start, end));
      if (line === null && end === bytes.byteLength && !isComplete) {
        await this.#replaceLastLine(start);
        break;
      }
      if (line?.number !== this.#nextLine) throw this.#corruptionError();
      this.#nextLine += 1;
      for (const write of line.writes) this.#change(write);
    }
    await file.sync();
  }

  /** The line may have been acknowledged before it was corrupted, so the loss mark takes its place. */
  async #replaceLastLine(start: number): Promise<void> {
    this.#hardState = withLossMark(this.#hardState);
    const line = Buffer.from(encodeLine(this.#nextLine, [{ hardState: this.#hardState }]));
    const file = await open(this.#path, 'r+');
    try {
      await file.write(line, 0, line.byteLength, start);
      await file.datasync();
      await file.truncate(start + line.byteLength);
    } finally {
      await file.close();
    }
    this.#nextLine += 1;
  }

  #corruptionError(): CorruptionError {
    const lost = `line ${this.#nextLine} is corrupt or missing, and entry ${this.#last.index + 1} with it`;
    return new CorruptionError(`${this.#path}: ${lost}; restore the file, or remove this node and add it as new`);
  }

  async #takeOwner({ nodeId, clusterName, newInstanceId }: LogStoreOpenOptions): Promise<LogStoreState> {
    if (this.#identity === null) {
      await this.#write({ identity: { nodeId, instanceId: newInstanceId, clusterId: null, clusterName } });
    }
    const identity = this.#identity;
    if (identity?.nodeId !== nodeId || identity.clusterName !== clusterName) {
      throw new IdentityError(`${this.#path} belongs to node ${identity?.nodeId} of '${identity?.clusterName}'`);
    }
    return {
      identity,
      hardState: this.#hardState,
      committed: this.#committed,
      lastPurged: this.#lastPurged,
      lastLogId: this.#last,
    };
  }

  saveIdentity(identity: StoreIdentity): Promise<void> {
    return this.#write({ identity });
  }

  saveHardState(hardState: HardState): Promise<void> {
    return this.#write({ hardState });
  }

  saveCommitted(committed: LogId): Promise<void> {
    return this.#write({ committed });
  }

  append(entries: readonly Entry[]): Promise<void> {
    return this.#write({ append: entries });
  }

  truncate(fromIndex: LogIndex): Promise<void> {
    return this.#write({ truncateFrom: fromIndex });
  }

  purge(upTo: LogId): Promise<void> {
    return this.#write({ purgeTo: upTo });
  }

  #write(write: LogWrite): Promise<void> {
    if (this.#file === null || this.#closing !== null) {
      return Promise.reject(new StorageError('the log store is closed'));
    }
    if (this.#failure !== null) {
      return Promise.reject(new StorageError('an earlier write failed', this.#failure));
    }
    if (!this.#follows(write.append ?? [])) {
      this.#failure = new StorageError(`an append leaves a hole after ${this.#last.term}:${this.#last.index}`);
      return Promise.reject(this.#failure);
    }
    this.#change(write);
    return new Promise((resolve, reject) => {
      this.#waiting.push({ write, resolve, reject });
      this.#writing ??= this.#writeAll(this.#file);
    });
  }

  get #last(): LogId {
    const last = this.#entries.at(-1);
    return last === undefined ? this.#lastPurged : lastLogIdOf(last);
  }

  #follows(entries: readonly Entry[]): boolean {
    let last = this.#last;
    for (const entry of entries) {
      if (!canFollow(entry, last, last === this.#lastPurged)) return false;
      last = lastLogIdOf(entry);
    }
    return true;
  }

  /** Applies a write to the in-memory copy of the log. */
  #change({ identity, hardState, committed, append, truncateFrom, purgeTo }: LogWrite): void {
    this.#identity = identity ?? this.#identity;
    this.#hardState = hardState ?? this.#hardState;
    this.#committed = committed ?? this.#committed;
    if (append !== undefined) this.#entries.push(...append);
    if (truncateFrom !== undefined) this.#entries = this.#entries.filter((entry) => lastIndexOf(entry) < truncateFrom);
    if (purgeTo !== undefined && purgeTo.index > this.#lastPurged.index) {
      this.#entries = this.#entries.filter((entry) => lastIndexOf(entry) > purgeTo.index);
      this.#lastPurged = purgeTo;
    }
  }

  /** Group commit: writes all pending writes as one line, while the next batch accumulates. */
  async #writeAll(file: FileHandle | null): Promise<void> {
    while (this.#waiting.length > 0) {
      const batch = this.#waiting;
      this.#waiting = [];
      try {
        if (this.#failure !== null) throw this.#failure;
        const writes = batch.map(({ write }) => write);
        await this.#appendLine(file, writes);
        // Only the last line may be discarded, so an acknowledged vote must never be in it.
        if (writes.some(({ hardState }) => hardState !== undefined)) await this.#appendLine(file, [{}]);
        for (const { resolve } of batch) resolve();
      } catch (error) {
        this.#failure ??= new StorageError(`${this.#path} can't be written: ${String(error)}`, error);
        for (const { reject } of batch) reject(this.#failure);
      }
    }
    this.#writing = null;
  }

  async #appendLine(file: FileHandle | null, writes: readonly LogWrite[]): Promise<void> {
    await file?.appendFile(encodeLine(this.#nextLine, writes));
    await file?.datasync();
    this.#nextLine += 1;
  }

  async read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    if (this.#file === null || this.#closing !== null) throw new StorageError('read: the log store is closed');
    const firstIndex = Math.max(fromIndex, this.#lastPurged.index + 1);
    if (firstIndex >= toIndex) return [];
    const range = this.#entries.filter((entry) => lastIndexOf(entry) >= firstIndex && entry.logId.index < toIndex);
    let bytes = 0;
    const end = range.findIndex(({ payload }, position) => {
      bytes += payload.byteLength;
      return position > 0 && bytes > maxBytes;
    });
    return end === -1 ? range : range.slice(0, end);
  }

  close(): Promise<void> {
    this.#closing ??= this.#finish();
    return this.#closing;
  }

  async #finish(): Promise<void> {
    await this.#writing;
    const file = this.#file;
    try {
      if (this.#failure === null) await file?.appendFile(encodeLine(this.#nextLine, []));
    } finally {
      await file?.close();
    }
  }
}

/** Makes the name of a new file durable: without it, a power cut may leave the directory without the file. */
async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r');
  try {
    await directory.sync();
  } finally {
    await directory.close();
  }
}
