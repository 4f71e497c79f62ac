/** A conformance fixture on a simulated disk that can crash, fail and corrupt data. */

import assert from 'node:assert/strict';
import type { FixtureFault } from '../../../../../testing/src/conformance/fixture.ts';
import type {
  SnapshotStoreCorruption,
  SnapshotStoreFixture,
} from '../../../../../testing/src/conformance/snapshot-store/context.ts';
import { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FaultSwitch } from '../../../../../testing/test/support/fault-switch.ts';
import { FileSnapshotStore, type FileSnapshotStoreOptions } from '../../../../src/adapters/storage/index.ts';
import type { SnapshotStore } from '../../../../src/base/ports/snapshot-store.ts';
import { SeededRandom } from '../../../support/fake-ports.ts';
import { DIRECTORY } from './snapshot-disk.ts';

export class SimulatedFixture implements Required<SnapshotStoreFixture> {
  readonly location: string = DIRECTORY;
  readonly #options: Partial<FileSnapshotStoreOptions>;
  readonly #faults = new FaultSwitch();
  #fileSystem = new MemFileSystem({ faults: this.#faults });

  constructor(options: Partial<FileSnapshotStoreOptions> = {}) {
    this.#options = options;
  }

  make(): SnapshotStore {
    return new FileSnapshotStore({ directory: DIRECTORY, fileSystem: this.#fileSystem, ...this.#options });
  }

  remove(): void {
    assert.deepEqual(this.#fileSystem.openPaths(), [], 'a closed store has left files open');
  }

  /** Depending on the seed: a kill, or a power failure that loses all or some of the unsynced data. */
  crash(seed: number): void {
    const before = this.#fileSystem;
    if (seed % 5 === 4) {
      this.#fileSystem = before.kill();
    } else {
      this.#fileSystem = before.crash(seed % 5 === 3 ? null : new SeededRandom(seed));
    }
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

  async corrupt({ part, type, seed }: SnapshotStoreCorruption): Promise<void> {
    const suffix = part === 'unfinished' ? '.unfinished' : '.snapshot';
    const path = this.#fileSystem.filePaths().findLast((each) => each.endsWith(suffix));
    if (path === undefined) {
      return;
    }
    const bytes = this.#fileSystem.fileBytes(path);
    const headerBytes = new DataView(bytes.buffer).getUint32(16, true);
    const [from, to] = part === 'description' ? [0, headerBytes] : [headerBytes, bytes.byteLength];
    if (type === 'flip') {
      this.#fileSystem.flipBit(path, 8 * from + Math.floor(new SeededRandom(seed).next() * 8 * (to - from)));
      return;
    }
    const file = await this.#fileSystem.openForWriting(path);
    await file.truncate(Math.floor((from + to) / 2));
    await file.close();
  }
}
