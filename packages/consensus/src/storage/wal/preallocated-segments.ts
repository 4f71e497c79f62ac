/** Preallocated files for the next segments, so that a log write changes no file metadata. */
import type { FileSystem } from '../../ports/file-system.ts';
import { isMissing } from '../storage-failure.ts';

/** Other writes to the same disk wait for one of these steps at most. */
const SYNC_BYTES: number = 1024 * 1024;

/**
 * Linux caches each write as one piece, and walks all of it on later writes: with pieces of 1 MiB, writing 300 bytes
 * took a quarter more CPU.
 */
const STEP_BYTES: number = 256 * 1024;

/** Each step takes a turn of the event loop. On a busy node, the log would wait for seconds for small ones. */
const AWAITED_STEP_BYTES: number = 4 * 1024 * 1024;

/**
 * A purge frees several segments at once, all needed before the next purge. With fewer spares, new files would
 * constantly be zeroed, and the disk would write everything twice.
 */
export const SPARE_SEGMENTS_MAX = 3;

export interface SpareSegmentsParts {
  readonly fileSystem: FileSystem;
  /** Where a new one is made. */
  readonly path: string;
  /** Larger files are not kept. */
  readonly keptBytesMax: number;
}

interface SpareFile {
  readonly path: string;
  readonly sizeBytes: number;
}

export interface WantedFile {
  readonly sizeBytesMin: number;
  /** The size of one that must be made first. */
  readonly sizeBytes: number;
  /** Do writes wait for it? */
  readonly isAwaited: boolean;
}

/** Operations run in call order. */
export class SpareSegments {
  readonly #parts: SpareSegmentsParts;
  #files: SpareFile[] = [];
  /**
   * If log writes are waiting for the file, its zeros are not synced: the space is reserved, and each write syncs its
   * own part. That slows those writes a little, but far less than syncing a whole file.
   */
  #isAwaited = false;
  #last: Promise<unknown> = Promise.resolve();

  constructor(parts: SpareSegmentsParts) {
    this.#parts = parts;
  }

  /** Ensures in the background that a spare of at least this size exists. If that fails, `take` tries again. */
  prepare(sizeBytes: number): void {
    this.#inOrder(async () => {
      const outgrown = this.#files.filter((file) => file.sizeBytes < sizeBytes);
      this.#files = this.#files.filter((file) => file.sizeBytes >= sizeBytes);
      for (const { path } of outgrown) {
        await this.#parts.fileSystem.remove(path);
      }
      if (this.#files.length === 0) {
        const file = await this.#make(sizeBytes);
        this.#files.push(file);
      }
    }).catch(() => undefined);
  }

  /** Renames a spare file for the caller, and resolves with its size. */
  take(newPath: string, { sizeBytesMin, sizeBytes, isAwaited }: WantedFile): Promise<number> {
    this.#isAwaited = isAwaited;
    return this.#inOrder(async () => {
      for (;;) {
        const file = this.#takeLargeEnough(sizeBytesMin) ?? (await this.#make(Math.max(sizeBytes, sizeBytesMin)));
        try {
          await this.#parts.fileSystem.rename(file.path, newPath);
          return file.sizeBytes;
        } catch (error) {
          // Somebody may have deleted it to free space.
          if (!isMissing(error)) {
            throw error;
          }
        }
      }
    }).finally(() => {
      this.#isAwaited = false;
    });
  }

  /** Keeps an unneeded file as a spare, or removes it if it has the wrong size or there are enough. */
  offer(path: string, sizeBytesMin: number): Promise<void> {
    const { fileSystem, keptBytesMax } = this.#parts;
    return this.#inOrder(async () => {
      const sizeBytes = await this.#sizeOf(path);
      if (sizeBytes >= sizeBytesMin && sizeBytes <= keptBytesMax && this.#files.length < SPARE_SEGMENTS_MAX) {
        this.#files.push({ path, sizeBytes });
      } else {
        await fileSystem.remove(path);
      }
    });
  }

  /** Resolves when nothing is under way any more. */
  async settled(): Promise<void> {
    await this.#last.catch(() => undefined);
  }

  #takeLargeEnough(sizeBytesMin: number): SpareFile | undefined {
    const position = this.#files.findIndex(({ sizeBytes }) => sizeBytes >= sizeBytesMin);
    return position === -1 ? undefined : this.#files.splice(position, 1)[0];
  }

  async #make(sizeBytes: number): Promise<SpareFile> {
    const { fileSystem, path } = this.#parts;
    this.#files = this.#files.filter((file) => file.path !== path);
    await fileSystem.remove(path);
    const file = await fileSystem.openForWriting(path);
    try {
      const zeros = new Uint8Array(Math.min(AWAITED_STEP_BYTES, sizeBytes));
      for (let done = 0; done < sizeBytes; ) {
        const step = zeros.subarray(0, Math.min(this.#isAwaited ? AWAITED_STEP_BYTES : STEP_BYTES, sizeBytes - done));
        await file.write(done, step);
        done += step.byteLength;
        if (!this.#isAwaited && done % SYNC_BYTES === 0) {
          await file.sync();
        }
      }
      if (!this.#isAwaited) {
        await file.sync();
      }
    } catch (error) {
      // On a full disk others need the room.
      await fileSystem.remove(path).catch(() => undefined);
      throw error;
    } finally {
      await file.close();
    }
    return { path, sizeBytes };
  }

  async #sizeOf(path: string): Promise<number> {
    const file = await this.#parts.fileSystem.openForReading(path);
    try {
      return await file.sizeBytes();
    } finally {
      await file.close();
    }
  }

  #inOrder<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#last.then(work, work);
    this.#last = done;
    return done;
  }
}
