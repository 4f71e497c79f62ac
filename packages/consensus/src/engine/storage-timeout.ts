/** Waits for stores and states that may never answer: a volume hangs, a connection to it is gone. */
import { StorageError } from '../base/errors.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { TimerHandle, Timers } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { SnapshotReader, SnapshotStore, SnapshotWriter } from '../ports/snapshot-store.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { RuntimeParts } from './runtime-parts.ts';

export interface StorageTimeoutDeps {
  readonly timers: Timers;
  readonly config: { readonly storageTimeoutMs: number };
}

/** What may look at all of a snapshot or a log gets so many times `storageTimeoutMs`. */
export const BULK_TIMEOUT_FACTOR = 10;

/** The time is cut in so many parts: a process that stood still for hours, and goes on, has missed only one of them. */
const PARTS = 10;

/** @throws StorageError when `work` is not done within `times` the `storageTimeoutMs`; otherwise what it rejects with */
export async function withStorageTimeout<T>(
  parts: StorageTimeoutDeps,
  what: string,
  work: Promise<T>,
  times: number = 1,
): Promise<T> {
  return await new Watch(parts, what, times).until(work);
}

/** As long as chunks are taken a state may be restored for hours. */
export async function restoreWithTimeout(
  parts: StorageTimeoutDeps & { readonly stateMachine: StateMachine<unknown, unknown> },
  { meta, codecId }: { readonly meta: SnapshotMeta; readonly codecId: string },
  chunks: AsyncIterable<Uint8Array>,
): Promise<void> {
  const watch = new Watch(parts, 'restore the state', BULK_TIMEOUT_FACTOR);
  const seen = async function* (): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of chunks) {
      watch.begin();
      yield chunk;
    }
  };
  await watch.until(parts.stateMachine.restore(meta, codecId, seen()));
}

class Watch {
  readonly #parts: StorageTimeoutDeps;
  readonly #what: string;
  readonly #timeoutMs: number;
  readonly #lost = Promise.withResolvers<never>();
  #partsLeft = PARTS;
  #timer: TimerHandle | null = null;

  constructor(parts: StorageTimeoutDeps, what: string, times: number) {
    this.#parts = parts;
    this.#what = what;
    this.#timeoutMs = times * parts.config.storageTimeoutMs;
  }

  /** There was a sign of life. */
  begin(): void {
    this.#partsLeft = PARTS;
  }

  async until<T>(work: Promise<T>): Promise<T> {
    this.#wait();
    try {
      return await Promise.race([work, this.#lost.promise]);
    } finally {
      this.#timer?.cancel();
    }
  }

  #wait(): void {
    this.#timer = this.#parts.timers.setTimer(this.#timeoutMs / PARTS, () => {
      this.#partsLeft -= 1;
      if (this.#partsLeft > 0) {
        this.#wait();
      } else {
        this.#lost.reject(storageTimeoutError(this.#what, this.#timeoutMs));
      }
    });
  }
}

export function storageTimeoutError(what: string, ms: number): StorageError {
  const cure = 'the volume hangs, or its connection is gone; see to it, then start the process again';
  return new StorageError(`no answer for ${ms} ms to the call to ${what} (storageTimeoutMs): ${cure}`);
}

/** Stores as a node uses them: whatever they don't answer fails in the end. */

export function withStoreTimeouts(parts: RuntimeParts): RuntimeParts {
  const { logStore, snapshotStore } = parts;
  return { ...parts, logStore: patientLog(logStore, parts), snapshotStore: patientSnapshots(snapshotStore, parts) };
}

/** Writes that a node waits for are watched together: see `Watchdog`. */
function patientLog(store: LogStore, parts: StorageTimeoutDeps): LogStore {
  return {
    isDurable: store.isDurable,
    open: (options) => withStorageTimeout(parts, 'open the log', store.open(options)),
    saveIdentity: (identity) => withStorageTimeout(parts, 'write the log', store.saveIdentity(identity)),
    saveHardState: (hardState) => store.saveHardState(hardState),
    saveCommitted: (committed) => store.saveCommitted(committed),
    append: (entries) => store.append(entries),
    truncate: (fromIndex) => withStorageTimeout(parts, 'cut the log', store.truncate(fromIndex), BULK_TIMEOUT_FACTOR),
    purge: (upTo) => withStorageTimeout(parts, 'cut the log', store.purge(upTo), BULK_TIMEOUT_FACTOR),
    read: (fromIndex, toIndex, maxBytes) =>
      withStorageTimeout(parts, 'read the log', store.read(fromIndex, toIndex, maxBytes)),
    checkFiles: async () => await store.checkFiles?.(),
    freeBytes: async () => (await store.freeBytes?.()) ?? Number.POSITIVE_INFINITY,
    ...(store.usedBytes !== undefined && { usedBytes: store.usedBytes.bind(store) }),
    close: () => store.close(),
  };
}

function patientSnapshots(store: SnapshotStore, parts: StorageTimeoutDeps): SnapshotStore {
  const { discardLatest } = store;
  return {
    isDurable: store.isDurable,
    open: (identity, options) => withStorageTimeout(parts, 'open the snapshots', store.open(identity, options)),
    create: async (meta, codecId) =>
      // One that was interrupted is read first.
      patientWriter(
        await withStorageTimeout(parts, 'begin a snapshot', store.create(meta, codecId), BULK_TIMEOUT_FACTOR),
        parts,
      ),
    latest: async () => {
      const reader = await withStorageTimeout(parts, 'open a snapshot', store.latest());
      return reader === null ? null : patientReader(reader, parts);
    },
    ...(discardLatest !== undefined && {
      discardLatest: (reason) => withStorageTimeout(parts, 'set a snapshot aside', discardLatest.call(store, reason)),
    }),
    listCorrupt: () => store.listCorrupt?.() ?? [],
    checkFiles: async () => await store.checkFiles?.(),
    freeBytes: async () => (await store.freeBytes?.()) ?? Number.POSITIVE_INFINITY,
    ...(store.usedBytes !== undefined && { usedBytes: store.usedBytes.bind(store) }),
    close: () => store.close(),
  };
}

function patientWriter(writer: SnapshotWriter, parts: StorageTimeoutDeps): SnapshotWriter {
  return {
    get offsetBytes() {
      return writer.offsetBytes;
    },
    get checksum() {
      return writer.checksum;
    },
    write: (chunk) => withStorageTimeout(parts, 'write a snapshot', writer.write(chunk)),
    chunks: () => patientChunks(writer.chunks(), parts),
    publish: () => withStorageTimeout(parts, 'publish a snapshot', writer.publish(), BULK_TIMEOUT_FACTOR),
    close: (options) => withStorageTimeout(parts, 'close a snapshot', writer.close(options)),
  };
}

function patientReader(reader: SnapshotReader, parts: StorageTimeoutDeps): SnapshotReader {
  return {
    snapshot: reader.snapshot,
    chunks: (fromOffset) => patientChunks(reader.chunks(fromOffset), parts),
    close: () => withStorageTimeout(parts, 'close a snapshot', reader.close()),
  };
}

async function* patientChunks(
  chunks: AsyncIterable<Uint8Array>,
  parts: StorageTimeoutDeps,
): AsyncGenerator<Uint8Array, void> {
  const iterator = chunks[Symbol.asyncIterator]();
  let isReading = true;
  try {
    for (;;) {
      isReading = true;
      const next = await withStorageTimeout(parts, 'read a snapshot', iterator.next());
      isReading = false;
      if (next.done === true) {
        return;
      }
      yield next.value;
    }
  } finally {
    // A store that failed has ended, and one that did not answer would not do so now.
    if (!isReading) {
      await iterator.return?.();
    }
  }
}
