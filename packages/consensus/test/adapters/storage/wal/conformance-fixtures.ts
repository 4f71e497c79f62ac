/** Conformance fixtures for `FileLogStore`: on the real disk, and on a simulated disk that crashes and fails. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { FixtureFault } from '../../../../../testing/src/conformance/fixture.ts';
import type { LogStoreCorruption, LogStoreFixture } from '../../../../../testing/src/conformance/log-store/context.ts';
import { SeededRandom } from '../../../../../testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FaultSwitch } from '../../../../../testing/test/support/fault-switch.ts';
import { FileLogStore } from '../../../../src/adapters/storage/index.ts';
import type { Timers } from '../../../../src/base/ports/clock.ts';
import type { LogStore } from '../../../../src/base/ports/log-store.ts';
import { corruptSegment } from './segment-file.ts';

export const DIRECTORY = '/node/log';

/** Smaller than the default, so that segments are faster to create and read. */
const SEGMENT_BYTES = 4 * 1024 * 1024;

/** Timers that fire in the next tick, so that tests do not wait for the lazy writes. */
export const IMMEDIATE_TIMERS: Timers = {
  setTimer: (_delayMs, callback) => {
    const handle = setImmediate(callback);
    return { cancel: () => clearImmediate(handle) };
  },
  scheduleImmediate: (callback) => void setImmediate(callback),
};

export function diskFixture(): LogStoreFixture {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-log-'));
  return {
    location: directory,
    make: () => new FileLogStore({ directory, segmentBytes: SEGMENT_BYTES, timers: IMMEDIATE_TIMERS }),
    remove: () => rmSync(directory, { recursive: true }),
    corrupt: (damage) => {
      const name = readdirSync(directory).findLast((each) => each.endsWith('.log')) ?? '';
      writeFileSync(join(directory, name), corruptSegment(readFileSync(join(directory, name)), damage));
    },
  };
}

/** A simulated disk. A crash may lose any unsynced sector. */
export class MemoryFixture implements LogStoreFixture {
  readonly location: string = DIRECTORY;
  readonly #segmentBytes: number;
  readonly #faults = new FaultSwitch();
  fileSystem: MemFileSystem = new MemFileSystem({ faults: this.#faults });

  /** @param segmentBytes The maximum segment size. The first segment is 1/32 of it. */
  constructor(segmentBytes: number) {
    this.#segmentBytes = segmentBytes;
  }

  make(): LogStore {
    const { fileSystem } = this;
    const segmentBytes = this.#segmentBytes;
    return new FileLogStore({ directory: DIRECTORY, segmentBytes, fileSystem, timers: IMMEDIATE_TIMERS });
  }

  remove(): void {
    assert.deepEqual(this.fileSystem.openPaths(), [], 'a closed store has left files open');
  }

  /** Depending on the seed: a kill, or a power failure that loses all or some of the unsynced data. */
  crash(seed: number): void {
    const before = this.fileSystem;
    if (seed % 5 === 4) {
      this.fileSystem = before.kill();
    } else {
      const random = new SeededRandom(seed);
      const source = { next: () => random.next(), uniqueId: () => String(seed) };
      this.fileSystem = before.crash(seed % 5 === 3 ? null : source);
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

  async corrupt(damage: LogStoreCorruption): Promise<void> {
    const path = this.fileSystem.filePaths().findLast((each) => each.endsWith('.log')) ?? '';
    const bytes = corruptSegment(this.fileSystem.fileBytes(path), damage);
    const file = await this.fileSystem.openForWriting(path);
    await file.truncate(bytes.byteLength);
    await file.write(0, bytes);
    await file.sync();
    await file.close();
  }
}
