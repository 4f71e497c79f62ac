/** Stores as a node uses them: whatever they don't answer fails in the end. */
import type { LogStore } from '../ports/log-store.ts';
import type { SnapshotReader, SnapshotStore, SnapshotWriter } from '../ports/snapshot-store.ts';
import type { RuntimeParts } from './runtime-parts.ts';
import { answered, FOR_ALL_DATA, type PatienceParts } from './storage-timeout.ts';

export function withPatientStores(parts: RuntimeParts): RuntimeParts {
  const { logStore, snapshotStore } = parts;
  return { ...parts, logStore: patientLog(logStore, parts), snapshotStore: patientSnapshots(snapshotStore, parts) };
}

/** Writes that a node waits for are watched together: see `Watchdog`. */
function patientLog(store: LogStore, parts: PatienceParts): LogStore {
  return {
    isDurable: store.isDurable,
    open: (options) => answered(parts, 'open the log', store.open(options)),
    saveIdentity: (identity) => answered(parts, 'write the log', store.saveIdentity(identity)),
    saveHardState: (hardState) => store.saveHardState(hardState),
    saveCommitted: (committed) => store.saveCommitted(committed),
    append: (entries) => store.append(entries),
    truncate: (fromIndex) => answered(parts, 'cut the log', store.truncate(fromIndex), FOR_ALL_DATA),
    purge: (upTo) => answered(parts, 'cut the log', store.purge(upTo), FOR_ALL_DATA),
    read: (fromIndex, toIndex, maxBytes) => answered(parts, 'read the log', store.read(fromIndex, toIndex, maxBytes)),
    checkFiles: async () => await store.checkFiles?.(),
    freeBytes: async () => (await store.freeBytes?.()) ?? Number.POSITIVE_INFINITY,
    ...(store.usedBytes !== undefined && { usedBytes: store.usedBytes.bind(store) }),
    close: () => store.close(),
  };
}

function patientSnapshots(store: SnapshotStore, parts: PatienceParts): SnapshotStore {
  const { discardLatest } = store;
  return {
    isDurable: store.isDurable,
    open: (identity, options) => answered(parts, 'open the snapshots', store.open(identity, options)),
    create: async (meta, codecId) =>
      // One that was interrupted is read first.
      patientWriter(await answered(parts, 'begin a snapshot', store.create(meta, codecId), FOR_ALL_DATA), parts),
    latest: async () => {
      const reader = await answered(parts, 'open a snapshot', store.latest());
      return reader === null ? null : patientReader(reader, parts);
    },
    ...(discardLatest !== undefined && {
      discardLatest: (reason) => answered(parts, 'set a snapshot aside', discardLatest.call(store, reason)),
    }),
    listCorrupt: () => store.listCorrupt?.() ?? [],
    checkFiles: async () => await store.checkFiles?.(),
    freeBytes: async () => (await store.freeBytes?.()) ?? Number.POSITIVE_INFINITY,
    ...(store.usedBytes !== undefined && { usedBytes: store.usedBytes.bind(store) }),
    close: () => store.close(),
  };
}

function patientWriter(writer: SnapshotWriter, parts: PatienceParts): SnapshotWriter {
  return {
    get offsetBytes() {
      return writer.offsetBytes;
    },
    get checksum() {
      return writer.checksum;
    },
    write: (chunk) => answered(parts, 'write a snapshot', writer.write(chunk)),
    chunks: () => patientChunks(writer.chunks(), parts),
    publish: () => answered(parts, 'publish a snapshot', writer.publish(), FOR_ALL_DATA),
    close: (options) => answered(parts, 'close a snapshot', writer.close(options)),
  };
}

function patientReader(reader: SnapshotReader, parts: PatienceParts): SnapshotReader {
  return {
    snapshot: reader.snapshot,
    chunks: (fromOffset) => patientChunks(reader.chunks(fromOffset), parts),
    close: () => answered(parts, 'close a snapshot', reader.close()),
  };
}

async function* patientChunks(
  chunks: AsyncIterable<Uint8Array>,
  parts: PatienceParts,
): AsyncGenerator<Uint8Array, void> {
  const iterator = chunks[Symbol.asyncIterator]();
  let isReading = true;
  try {
    for (;;) {
      isReading = true;
      const next = await answered(parts, 'read a snapshot', iterator.next());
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
