/** A workload that covers the life cycle of a snapshot store, for runs with injected crashes and faults. */
import assert from 'node:assert/strict';
import {
  CODEC_ID,
  expectLatest,
  type SampleSnapshot,
} from '../../../../../testing/src/conformance/snapshot-store/context.ts';
import type { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import type { FileSnapshotStore } from '../../../../src/adapters/storage/index.ts';
import type { StoredSnapshot } from '../../../../src/base/ports/snapshot-store.ts';
import { complete, makeStore, namesIn, smallSample, writePart } from './snapshot-disk.ts';

/** Oldest first. Each has a different size, so that they can be distinguished. */
const SAMPLES: readonly SampleSnapshot[] = [2500, 1800, 2400, 600, 0, 1300].map((sizeBytes, n) =>
  smallSample(10 * (n + 1), sizeBytes),
);

/** Creates, interrupts, resumes, publishes, replaces and aborts snapshots, across a restart. */
export class Workload {
  /** Positions in `SAMPLES` whose publication was acknowledged. */
  readonly published: number[] = [];
  readonly failures: unknown[] = [];
  readonly #fileSystem: MemFileSystem;

  constructor(fileSystem: MemFileSystem) {
    this.#fileSystem = fileSystem;
  }

  async run(): Promise<void> {
    const first = makeStore(this.#fileSystem);
    if (await this.#try(() => first.open())) {
      await this.#publish(first, 0);
      await this.#try(() => writePart(first, sampleAt(1), 900));
      await this.#publish(first, 1);
      await this.#try(() => writePart(first, sampleAt(2), 1500));
    }
    await this.#try(() => first.close());
    const second = makeStore(this.#fileSystem);
    if (await this.#try(() => second.open())) {
      await this.#publish(second, 2);
      await this.#try(() => writePart(second, smallSample(1), 700));
      await this.#publish(second, 3);
      await this.#publish(second, 4);
      await this.#try(() => abort(second, sampleAt(5)));
      await this.#publish(second, 5);
      await this.#try(() => writePart(second, smallSample(2), 1000));
    }
    await this.#try(() => second.close());
  }

  async #publish(store: FileSnapshotStore, position: number): Promise<void> {
    if (await this.#try(() => complete(store, sampleAt(position)))) {
      this.published.push(position);
    }
  }

  /** Runs a step and records its failure, so that the workload continues. */
  async #try(step: () => Promise<unknown>): Promise<boolean> {
    try {
      await step();
      return true;
    } catch (error) {
      this.failures.push(error);
      return false;
    }
  }

  /**
   * Checks what the next process finds: the last acknowledged snapshot or a newer complete one, and no other files.
   */
  async check(fileSystem: MemFileSystem): Promise<void> {
    const store = makeStore(fileSystem);
    const found = await store.open();
    const position = positionOf(found);
    assert.ok(position >= (this.published.at(-1) ?? -1), `found ${position}, acknowledged ${this.published.join()}`);
    await expectLatest(store, SAMPLES[position] ?? null);
    assert.deepEqual(store.listCorrupt(), []);
    const names = namesIn(fileSystem);
    assert.equal(names.length, found === null ? 0 : 1, names.join());
    await checkUse(store, fileSystem);
  }
}

/** Checks that the store is still usable: the next snapshot survives a crash. */
async function checkUse(store: FileSnapshotStore, fileSystem: MemFileSystem): Promise<void> {
  const last = smallSample(99);
  await complete(store, last);
  const next = makeStore(fileSystem.crash());
  assert.deepEqual(await next.open(), last.stored);
  await expectLatest(next, last);
}

async function abort(store: FileSnapshotStore, sample: SampleSnapshot): Promise<void> {
  const writer = await store.create(sample.meta, CODEC_ID);
  await writer.write(sample.bytes.slice(0, 1000));
  await writer.close({ keep: false });
}

function sampleAt(position: number): SampleSnapshot {
  const sample = SAMPLES[position];
  assert.ok(sample !== undefined);
  return sample;
}

function positionOf(found: StoredSnapshot | null): number {
  return SAMPLES.findIndex(({ meta }) => meta.id === found?.meta.id);
}
