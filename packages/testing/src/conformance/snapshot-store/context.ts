/** The fixture interface of the snapshot store suite, and the context and assertions that its cases share. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import type { SnapshotMeta, SnapshotStore, SnapshotWriter, StoredSnapshot } from 'zlayer-consensus/ports';
import { logId } from 'zlayer-consensus/ports';
import { runInContext } from '../conformance-suite.ts';
import { sampleBytes } from '../expect.ts';
import { type CapabilityOptions, type Fixture, LOG_IDENTITY } from '../fixture.ts';
import { jointMembership } from '../sample-entries.ts';
import { methodOf, StoreContext } from '../store-context.ts';

export const CODEC_ID = 'conformance/1';

/** Describes the corruption that a {@link SnapshotStoreFixture} must inject. */
export interface SnapshotStoreCorruption {
  /**
   * The data to corrupt: the bytes of the latest published snapshot, its description (metadata, size, checksum and
   * format), or the bytes of the unfinished snapshot.
   */
  readonly part: 'bytes' | 'description' | 'unfinished';
  /** `flip` inverts one bit of the part. `cut` removes its second half. */
  readonly type: 'flip' | 'cut';
  /** Selects the bit to flip. */
  readonly seed: number;
}

/** The storage that a snapshot store under test uses. */
export interface SnapshotStoreFixture extends Fixture<SnapshotStore> {
  /**
   * Corrupts stored data. Required by the `corruption` capability, and called only while no store is open. Other parts
   * in the same file may be affected too. Does nothing if the store has not retained the part.
   */
  corrupt?(corruption: SnapshotStoreCorruption): void | Promise<void>;
}

/** Options of {@link snapshotStoreSuite}. */
export interface SnapshotStoreSuiteOptions extends CapabilityOptions {
  /** Creates an empty fixture. Called at least once per case. */
  create(): SnapshotStoreFixture | Promise<SnapshotStoreFixture>;
}

/** A snapshot store under test and its fixture. */
export class SnapshotStoreContext extends StoreContext<SnapshotStore, StoredSnapshot | null, SnapshotStoreFixture> {
  /** The snapshot that `open` returned. */
  found: StoredSnapshot | null = null;
  readonly #options: SnapshotStoreSuiteOptions;

  private constructor(options: SnapshotStoreSuiteOptions, fixture: SnapshotStoreFixture) {
    super(fixture);
    this.#options = options;
  }

  /** Creates a fixture and opens a store on it. */
  static async create(options: SnapshotStoreSuiteOptions): Promise<SnapshotStoreContext> {
    const context = new SnapshotStoreContext(options, await options.create());
    return await context.start(() => context.open());
  }

  /** Runs a check in a separate context with a new fixture. */
  async withNewContext<Result>(check: (context: SnapshotStoreContext) => Promise<Result>): Promise<Result> {
    return await runInContext(check, () => SnapshotStoreContext.create(this.#options));
  }

  /** Like `withNewContext`, but does not open the store. */
  async withUnopenedContext<Result>(check: (context: SnapshotStoreContext) => Promise<Result>): Promise<Result> {
    return await runInContext(check, async () =>
      new SnapshotStoreContext(this.#options, await this.#options.create()).start(),
    );
  }

  async open(): Promise<StoredSnapshot | null> {
    this.found = await this.store.open(LOG_IDENTITY);
    return this.found;
  }

  async corrupt(corruption: SnapshotStoreCorruption): Promise<void> {
    await methodOf(this.fixture, 'corrupt')(corruption);
  }
}

/** A snapshot to write, in chunks of varying size, and the description that the store must return for it. */
export interface SampleSnapshot {
  readonly meta: SnapshotMeta;
  readonly bytes: Uint8Array;
  readonly chunks: readonly Uint8Array[];
  readonly stored: StoredSnapshot;
}

/** A snapshot at `4:index` whose ID and bytes depend on the index. */
export function sampleSnapshot(index: number, sizeBytes = 200_000): SampleSnapshot {
  const meta: SnapshotMeta = {
    id: `snapshot-${index}`,
    lastLogId: logId(4, index),
    lastTimeMs: 1_700_000_000_000 + index,
    membership: { logId: logId(3, index - 1), membership: jointMembership() },
  };
  const bytes = sampleBytes(sizeBytes, index);
  const stored = { meta, sizeBytes, checksum: crc32(bytes), codecId: CODEC_ID };
  return { meta, bytes, chunks: cut(bytes), stored };
}

function cut(bytes: Uint8Array): readonly Uint8Array[] {
  const chunks: Uint8Array[] = [];
  let start = 0;
  let length = 1;
  while (start < bytes.byteLength) {
    chunks.push(bytes.slice(start, start + length));
    start += length;
    length = (length * 7 + 3) % 65_537;
  }
  return chunks;
}

export async function writeChunks(writer: SnapshotWriter, chunks: readonly Uint8Array[]): Promise<void> {
  for (const chunk of chunks) {
    await writer.write(chunk);
  }
}

/** Writes and publishes a snapshot as a node does. */
export async function publishSnapshot(store: SnapshotStore, sample: SampleSnapshot): Promise<StoredSnapshot> {
  const writer = await store.create(sample.meta, CODEC_ID);
  await writeChunks(writer, sample.chunks);
  const stored = await writer.publish();
  await writer.close({ keep: false });
  return stored;
}

export async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for await (const chunk of chunks) {
    parts.push(new Uint8Array(chunk));
  }
  return new Uint8Array(Buffer.concat(parts));
}

export function expectBytes(actual: Uint8Array, expected: Uint8Array): void {
  assert.equal(actual.byteLength, expected.byteLength, 'number of bytes');
  assert.ok(Buffer.compare(actual, expected) === 0, 'the bytes differ');
}

/** Asserts that `open` and `latest` both report one of the `possible` snapshots (`null` for none), and returns it. */
export async function expectOneOfLatest(
  { store, found }: SnapshotStoreContext,
  possible: readonly (SampleSnapshot | null)[],
): Promise<SampleSnapshot | null> {
  const id = found?.meta.id ?? null;
  const sample = possible.find((candidate) => (candidate?.meta.id ?? null) === id);
  const expected = possible.map((candidate) => candidate?.meta.id ?? 'none').join(' or ');
  assert.ok(sample !== undefined, `the latest snapshot is ${id ?? 'none'}, expected ${expected}`);
  assert.deepEqual(found, sample?.stored ?? null);
  await expectLatest(store, sample);
  return sample;
}

/** Asserts the description and bytes of the latest snapshot. `null` means that there must be none. */
export async function expectLatest(store: SnapshotStore, expected: SampleSnapshot | null): Promise<void> {
  const reader = await store.latest();
  try {
    assert.deepEqual(reader?.snapshot ?? null, expected?.stored ?? null);
    if (reader !== null && expected !== null) {
      expectBytes(await collect(reader.chunks(0)), expected.bytes);
    }
  } finally {
    await reader?.close();
  }
}
