import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemSnapshotStore } from 'zlayer-consensus/storage/memory';
import { StorageError } from '../../../consensus/src/base/errors.ts';
import type { LogStore, LogStoreOpenOptions } from '../../../consensus/src/base/ports/log-store.ts';
import type { NodeStorage } from '../../../consensus/src/base/ports/node-storage.ts';
import type { SnapshotStore } from '../../../consensus/src/base/ports/snapshot-store.ts';
import { runSuite } from '../../../testing/src/conformance/conformance-suite.ts';
import { type Fixture, LOG_IDENTITY } from '../../../testing/src/conformance/fixture.ts';
import { logStoreSuite } from '../../../testing/src/conformance/log-store/suite.ts';
import { sampleEntry } from '../../../testing/src/conformance/sample-entries.ts';
import { snapshotStoreSuite } from '../../../testing/src/conformance/snapshot-store/suite.ts';
import type { SharedLog } from '../../src/log/shared-log.ts';
import { INITIAL, SharedDisk } from './shared-disk.ts';

const GROUP = 2;

/** One run of a host: the group under test, between two neighbours that write whenever it is used. */
class Host {
  readonly #disk: SharedDisk;
  #log: SharedLog | null = null;
  #storage: NodeStorage | null = null;
  readonly #neighbours: { readonly store: LogStore; lastIndex: number }[] = [];
  readonly #noise: Promise<void>[] = [];

  constructor(disk: SharedDisk) {
    this.#disk = disk;
  }

  get storage(): NodeStorage {
    if (this.#storage === null) {
      throw new StorageError('the host is not open');
    }
    return this.#storage;
  }

  async open(options: LogStoreOpenOptions): ReturnType<LogStore['open']> {
    const log = await this.#disk.open({ nodeId: options.nodeId, clusterName: options.clusterName });
    this.#log = log;
    for (const group of [GROUP - 1, GROUP + 1]) {
      const store = log.storage(group, INITIAL).logStore;
      this.#neighbours.push({ store, lastIndex: (await store.open(options)).lastLogId.index });
    }
    const backups = new MemSnapshotStore();
    const initial = { ...INITIAL, instanceId: options.newInstanceId };
    this.#storage = log.storage(GROUP, initial, undefined, (reader) => backups.saveBackup(reader));
    return await this.#storage.logStore.open(options);
  }

  makeNoise(): void {
    for (const neighbour of this.#neighbours) {
      neighbour.lastIndex += 1;
      const entry = sampleEntry(1, neighbour.lastIndex, 300);
      const upTo = { term: 1, index: Math.max(0, neighbour.lastIndex - 4) };
      this.#noise.push(neighbour.store.purge(upTo), neighbour.store.append([entry]));
    }
  }

  async close(): Promise<void> {
    await this.#storage?.logStore.close();
    await Promise.all(this.#noise);
    await Promise.all(this.#neighbours.splice(0).map(({ store }) => store.close()));
    await this.#log?.close();
  }
}

function logStoreOn(host: Host): LogStore {
  const store = (): LogStore => {
    host.makeNoise();
    return host.storage.logStore;
  };
  return {
    isDurable: true,
    open: (options) => host.open(options),
    saveIdentity: (identity) => store().saveIdentity(identity),
    saveHardState: (hardState) => store().saveHardState(hardState),
    saveCommitted: (committed) => store().saveCommitted(committed),
    append: (entries) => store().append(entries),
    truncate: (fromIndex) => store().truncate(fromIndex),
    purge: (upTo) => store().purge(upTo),
    read: (fromIndex, toIndex, maxBytes) => host.storage.logStore.read(fromIndex, toIndex, maxBytes),
    close: () => host.close(),
  };
}

function snapshotStoreOn(host: Host): SnapshotStore {
  return {
    isDurable: true,
    open: async (identity, options) => {
      await host.open({ ...LOG_IDENTITY, newInstanceId: LOG_IDENTITY.instanceId });
      return await host.storage.snapshotStore.open(identity, options);
    },
    create: (meta, codecId) => {
      host.makeNoise();
      return host.storage.snapshotStore.create(meta, codecId);
    },
    latest: () => host.storage.snapshotStore.latest(),
    saveChecksum: (checksum) => host.storage.snapshotStore.saveChecksum(checksum),
    loadChecksum: () => host.storage.snapshotStore.loadChecksum(),
    saveVerdict: (verdict) => host.storage.snapshotStore.saveVerdict(verdict),
    loadVerdict: () => host.storage.snapshotStore.loadVerdict(),
    saveBackup: (reader, source) => host.storage.snapshotStore.saveBackup(reader, source),
    close: () => host.close(),
  };
}

function fixtureOf<Store>(storeOn: (host: Host) => Store): Fixture<Store> {
  const disk = new SharedDisk({ checkpointBytes: 4096 });
  return {
    make: () => storeOn(new Host(disk)),
    remove: () => assert.deepEqual(disk.fileSystem.openPaths(), [], 'a closed log has left files open'),
  };
}

// Crashes change the hard state of a suspect group, which these suites do not allow: see `power-cut.slow.test.ts`.
describe('the log store of a group, with busy neighbours and constant compaction', () => {
  runSuite(logStoreSuite({ persistent: true, create: () => fixtureOf(logStoreOn) }), test);
});

describe('the snapshot store of a group, with busy neighbours and constant compaction', () => {
  runSuite(snapshotStoreSuite({ persistent: true, create: () => fixtureOf(snapshotStoreOn) }), test);
});
