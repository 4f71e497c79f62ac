/** In-memory stores with injectable failures and delays. */

import { LOG_IDENTITY } from '../../../testing/src/conformance/fixture.ts';
import { MemLogStore, MemSnapshotStore } from '../../src/adapters/storage/memory/index.ts';
import { StorageError } from '../../src/base/errors.ts';
import type { LogStore, LogStoreOpenOptions, LogStoreState, StoreIdentity } from '../../src/base/ports/log-store.ts';
import type {
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StoredSnapshot,
} from '../../src/base/ports/snapshot-store.ts';
import type { Entry } from '../../src/core/entry.ts';
import type { HardState } from '../../src/core/hard-state.ts';
import type { LogId, LogIndex } from '../../src/core/ids.ts';
import type { SnapshotMeta } from '../../src/core/message.ts';
import { Gate } from './fake-gate.ts';
import { override } from './override.ts';

export type LogStoreWrite = 'append' | 'saveHardState' | 'saveCommitted' | 'truncate' | 'purge' | 'saveIdentity';
export type LogStoreCall = LogStoreWrite | 'open' | 'read' | 'close';

/** Writes take effect immediately and in order, and become durable when released. After a failure, all writes fail. */
export class FakeLogStore implements LogStore {
  readonly isDurable: boolean;
  readonly inner: LogStore;
  readonly gate: Gate<LogStoreCall> = new Gate<LogStoreCall>();
  /** A description of each write, such as `append 3-5`. */
  readonly writes: string[] = [];
  freeBytes: () => Promise<number> = async () => Number.POSITIVE_INFINITY;
  usedBytes: () => Promise<number> = async () => 7;
  /** Reports the failure of a background write to the node. */
  onFailure: (error: unknown) => void = () => undefined;
  readonly #instanceId: string | null;
  #failure: unknown = null;

  /** `instanceId` replaces the store's random instance ID. */
  constructor(inner: LogStore = new MemLogStore(), instanceId: string | null = null) {
    this.inner = inner;
    this.isDurable = inner.isDurable;
    this.#instanceId = instanceId;
  }

  /** Holds writes until `gate.release`. */
  holdWrites(): void {
    this.gate.hold('append', 'saveHardState', 'truncate', 'purge', 'saveIdentity', 'saveCommitted');
  }

  async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
    await this.gate.enter('open');
    this.#failure = null;
    this.onFailure = options.onFailure ?? this.onFailure;
    return await this.inner.open({ ...options, newInstanceId: this.#instanceId ?? options.newInstanceId });
  }

  saveIdentity(identity: StoreIdentity): Promise<void> {
    return this.#write('saveIdentity', `identity ${identity.clusterId}`, () => this.inner.saveIdentity(identity));
  }

  saveHardState(hardState: HardState): Promise<void> {
    const what = `hard-state ${hardState.term}/${hardState.votedFor}`;
    return this.#write('saveHardState', what, () => this.inner.saveHardState(hardState));
  }

  saveCommitted(committed: LogId): Promise<void> {
    return this.#write('saveCommitted', `committed ${committed.index}`, () => this.inner.saveCommitted(committed));
  }

  append(entries: readonly Entry[]): Promise<void> {
    const what = `append ${entries[0]?.logId.index}-${entries.at(-1)?.logId.index}`;
    return this.#write('append', what, () => this.inner.append(entries));
  }

  truncate(fromIndex: LogIndex): Promise<void> {
    return this.#write('truncate', `truncate ${fromIndex}`, () => this.inner.truncate(fromIndex));
  }

  purge(upTo: LogId): Promise<void> {
    return this.#write('purge', `purge ${upTo.index}`, () => this.inner.purge(upTo));
  }

  async read(fromIndex: LogIndex, toIndex: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    await this.gate.enter('read');
    return await this.inner.read(fromIndex, toIndex, maxBytes);
  }

  async close(): Promise<void> {
    await this.gate.enter('close');
    await this.inner.close();
  }

  async #write(name: LogStoreWrite, what: string, write: () => Promise<void>): Promise<void> {
    if (this.#failure !== null) {
      throw new StorageError('an earlier write failed', this.#failure);
    }
    try {
      // A failing write changes nothing. A held write has taken effect, but is not yet reported as durable.
      const held = this.gate.enter(name);
      this.writes.push(what);
      await Promise.all([write(), held]);
    } catch (error) {
      this.#failure = error;
      throw error;
    }
  }
}

export type SnapshotStoreCall = 'open' | 'create' | 'write' | 'publish' | 'latest' | 'read' | 'close';

export class FakeSnapshotStore implements SnapshotStore {
  readonly isDurable: boolean;
  readonly inner: SnapshotStore;
  readonly gate: Gate<SnapshotStoreCall> = new Gate<SnapshotStoreCall>();
  openWriters = 0;
  openReaders = 0;

  constructor(inner: SnapshotStore = new MemSnapshotStore()) {
    this.inner = inner;
    this.isDurable = inner.isDurable;
  }

  async open(identity: StoreIdentity = LOG_IDENTITY): Promise<StoredSnapshot | null> {
    await this.gate.enter('open');
    return await this.inner.open(identity);
  }

  async create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter> {
    await this.gate.enter('create');
    const writer = await this.inner.create(meta, codecId);
    this.openWriters += 1;
    return override(writer, {
      write: async (chunk) => {
        await this.gate.enter('write');
        await writer.write(chunk);
      },
      publish: async () => {
        await this.gate.enter('publish');
        return await writer.publish();
      },
      close: async (options) => {
        this.openWriters -= 1;
        await writer.close(options);
      },
    });
  }

  async latest(): Promise<SnapshotReader | null> {
    await this.gate.enter('latest');
    const reader = await this.inner.latest();
    if (reader === null) {
      return null;
    }
    this.openReaders += 1;
    const gate = this.gate;
    return override(reader, {
      chunks: (fromOffset) => gatedChunks(gate, reader.chunks(fromOffset)),
      close: async () => {
        this.openReaders -= 1;
        await reader.close();
      },
    });
  }

  readonly saveChecksum: SnapshotStore['saveChecksum'] = (checksum) => this.inner.saveChecksum(checksum);
  readonly loadChecksum: SnapshotStore['loadChecksum'] = () => this.inner.loadChecksum();
  readonly saveVerdict: SnapshotStore['saveVerdict'] = (verdict) => this.inner.saveVerdict(verdict);
  readonly loadVerdict: SnapshotStore['loadVerdict'] = () => this.inner.loadVerdict();
  readonly saveBackup: SnapshotStore['saveBackup'] = (reader, source) => this.inner.saveBackup(reader, source);

  async close(): Promise<void> {
    await this.gate.enter('close');
    await this.inner.close();
  }
}

async function* gatedChunks(
  gate: Gate<SnapshotStoreCall>,
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void> {
  for await (const chunk of chunks) {
    await gate.enter('read');
    yield chunk;
  }
}
