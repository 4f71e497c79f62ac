/** Runs the suites on the library's stores, over in-memory disks with crashes, errors and corruption. */
import { describe, test } from 'node:test';
import { FileSnapshotStore } from '../../../consensus/src/adapters/storage/index.ts';
import { MemLogStore, MemSnapshotStore } from '../../../consensus/src/adapters/storage/memory/index.ts';
import { runSuite } from '../../src/conformance/conformance-suite.ts';
import { FaultSwitch } from '../../src/conformance/fault-switch.ts';
import type { Fixture, FixtureFault } from '../../src/conformance/fixture.ts';
import { logStoreSuite } from '../../src/conformance/log-store/suite.ts';
import type { SnapshotStoreCorruption, SnapshotStoreFixture } from '../../src/conformance/snapshot-store/context.ts';
import { snapshotStoreSuite } from '../../src/conformance/snapshot-store/suite.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { MemFileSystem } from '../../src/simulated/disk/mem-file-system.ts';

describe('FileSnapshotStore on a disk with crashes, errors and corruption', () => {
  // The log's lock also protects the snapshot directory.
  const capabilities = ['crash', 'crash-points', 'faults', 'corruption'] as const;
  runSuite(snapshotStoreSuite({ persistent: true, capabilities, create: () => new DirectoryFixture() }), test);
});

describe('in-memory stores reject a second open', () => {
  const logs = logStoreSuite({ persistent: true, capabilities: ['lock'], create: () => sameStore(new MemLogStore()) });
  const snapshots = snapshotStoreSuite({
    persistent: true,
    capabilities: ['lock'],
    create: () => sameStore(new MemSnapshotStore()),
  });
  for (const [what, suite] of Object.entries({ logs, snapshots })) {
    const cases = suite.cases.filter(({ name }) => /second open/.test(name));
    runSuite(cases, (name, run) => test(`${what}: ${name}`, run));
  }
});

function sameStore<Store>(store: Store): Fixture<Store> {
  return { make: () => store };
}

class DirectoryFixture implements SnapshotStoreFixture {
  readonly #faults = new FaultSwitch();
  #fileSystem = new MemFileSystem({ faults: this.#faults });

  make(): FileSnapshotStore {
    return new FileSnapshotStore({ directory: '/snapshots', fileSystem: this.#fileSystem, blockBytes: 4096 });
  }

  /** Simulates a kill or a power failure. All, some or none of the unsynced data survives. */
  crash(seed: number): void {
    const random = new SeededRandom(seed);
    const source = { next: () => random.next(), uniqueId: () => String(seed) };
    const ways = [
      () => this.#fileSystem.crash(source),
      () => this.#fileSystem.kill(),
      () => this.#fileSystem.crash(source),
      () => this.#fileSystem.crash(),
    ];
    this.#fileSystem = ways[seed % ways.length]?.() ?? this.#fileSystem.crash();
    this.#faults.thaw();
  }

  freezeAfter(operations: number): Promise<void> {
    return this.#faults.freezeAfter(operations);
  }

  failNext(fault: FixtureFault): void {
    this.#faults.failNext(fault);
  }

  clearFaults(): void {
    this.#faults.clearFaults();
  }

  /** The description of a snapshot is stored at both ends of its file. */
  async corrupt({ part, type, seed }: SnapshotStoreCorruption): Promise<void> {
    const isPart = (path: string): boolean => path.endsWith(part === 'unfinished' ? '.unfinished' : '.snapshot');
    const path = this.#fileSystem.filePaths().findLast(isPart);
    if (path === undefined) {
      throw new Error(`there is no file with ${part}`);
    }
    const sizeBytes = this.#fileSystem.fileBytes(path).byteLength;
    if (type === 'cut') {
      const file = await this.#fileSystem.openForWriting(path);
      await file.truncate(Math.floor(sizeBytes / 2));
      await file.sync();
      await file.close();
    } else {
      const random = new SeededRandom(seed);
      const end = random.chance(0.5) ? random.integer(0, 200) : sizeBytes - random.integer(1, 40);
      const at = part === 'description' ? end : random.integer(200, sizeBytes - 200);
      this.#fileSystem.flipBit(path, at * 8 + random.integer(0, 7));
    }
  }
}
