/** Helpers for a `FileSnapshotStore` on a simulated disk. */
import assert from 'node:assert/strict';
import {
  CODEC_ID,
  type SampleSnapshot,
  sampleSnapshot,
} from '../../../../../testing/src/conformance/snapshot-store/context.ts';
import type { DiskFault, DiskFaults, DiskOperation } from '../../../../../testing/src/simulated/disk/disk-faults.ts';
import { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileSnapshotStore } from '../../../../src/adapters/storage/index.ts';
import { ConsensusError } from '../../../../src/base/errors.ts';
import type { SnapshotWriter } from '../../../../src/base/ports/snapshot-store.ts';

export const DIRECTORY = '/node/snapshots';
export const BLOCK_BYTES = 600;

/** A snapshot that is small enough to test every file offset, but still spans several blocks. */
export function smallSample(index: number, sizeBytes = 2500): SampleSnapshot {
  const { meta, bytes, stored } = sampleSnapshot(index, sizeBytes);
  const chunks = [0, 1, 2, 3].map((n) => bytes.slice((n * sizeBytes) / 4, ((n + 1) * sizeBytes) / 4));
  return { meta, bytes, stored, chunks };
}

export function makeStore(fileSystem: MemFileSystem): FileSnapshotStore {
  return new FileSnapshotStore({ directory: DIRECTORY, fileSystem, blockBytes: BLOCK_BYTES });
}

export async function openStore(fileSystem: MemFileSystem = new MemFileSystem()): Promise<FileSnapshotStore> {
  const store = makeStore(fileSystem);
  await store.open();
  return store;
}

/** Writes from the writer's current offset up to `toByte`, in small chunks. */
async function writeUpTo(writer: SnapshotWriter, { bytes }: SampleSnapshot, toByte: number): Promise<void> {
  while (writer.offsetBytes < toByte) {
    const from = writer.offsetBytes;
    await writer.write(bytes.slice(from, Math.min(from + 333, toByte)));
  }
}

/** Writes part of a snapshot and leaves it to be resumed. */
export async function writePart(store: FileSnapshotStore, sample: SampleSnapshot, toByte: number): Promise<void> {
  const writer = await store.create(sample.meta, CODEC_ID);
  await writeUpTo(writer, sample, toByte);
  await writer.close({ keep: true });
}

/** Writes the rest of a snapshot and publishes it. */
export async function complete(store: FileSnapshotStore, sample: SampleSnapshot): Promise<void> {
  const writer = await store.create(sample.meta, CODEC_ID);
  try {
    await writeUpTo(writer, sample, sample.bytes.byteLength);
    await writer.publish();
  } finally {
    await writer.close({ keep: true });
  }
}

/** Counts all operations, and injects a fault into the one with the given number (starting at 1). */
export class FaultAt implements DiskFaults {
  count = 0;
  readonly #number: number;
  readonly #inject: (operation: DiskOperation) => DiskFault | null | Promise<DiskFault | null>;

  constructor(number: number, inject: (operation: DiskOperation) => DiskFault | null | Promise<DiskFault | null>) {
    this.#number = number;
    this.#inject = inject;
  }

  before(operation: DiskOperation): DiskFault | null | Promise<DiskFault | null> {
    this.count += 1;
    return this.count === this.#number ? this.#inject(operation) : null;
  }
}

/** Asserts a `STORAGE` error that names the path and the operation, and has the system error as its cause. */
export function expectDiskError(error: unknown, code: string): true {
  assert.ok(ConsensusError.is(error), `not a ConsensusError: ${String(error)}`);
  assert.equal(error.code, 'STORAGE', error.message);
  assert.match(error.message, /^\/node.*: cannot [a-z ]+: /);
  assert.equal((error.cause as { code?: string } | undefined)?.code, code, error.message);
  return true;
}

/** The names in the store's directory. */
export function namesIn(fileSystem: MemFileSystem): readonly string[] {
  return fileSystem.filePaths().map((path) => path.slice(DIRECTORY.length + 1));
}
