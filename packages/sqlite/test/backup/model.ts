/**
 * The real uploader and restore, on a simulated log, clock and store. The seed determines writes, failovers, compactions,
 * reverted disks, clock steps, and restarts with a lower retention, and a store that reorders listings, fails, fills up, and loses
 * and corrupts objects.
 *
 * - Every restore equals the reference at the position that it reports, or fails with a clear error.
 * - Both ends of every period that `history` shows can be restored, unless an object is corrupt and not yet found.
 * - No deletion removes the newest state that could be restored, whether or not the corrupt objects have been found.
 * - After the next check, clean health implies that the latest position restores.
 */
import assert from 'node:assert/strict';
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { Random } from '../../../../test/support/random.ts';
import { Chain } from '../../src/backup/chain.ts';
import { parseSegmentKey, parseSnapshotKey, partKeys } from '../../src/backup/format.ts';
import { readSegment } from '../../src/backup/log-source.ts';
import { CHECK_INTERVAL_MS, Uploader, type UploaderDeps } from '../../src/backup/uploader.ts';
import { findBrokenSeal } from '../../src/file/seal.ts';
import {
  type BackupStore,
  listBackups,
  type RecoverOptions,
  type RecoveryReport,
  recoverDatabase,
} from '../../src/index.ts';
import { SILENT } from '../support/databases.ts';
import type { State, StateTree } from './state-tree.ts';

const STEPS = 60;
const WRITES_MAX = 14;
const REVERTS_MAX = 2;
const HOUR_MS = 3_600_000;
/** The size of the checksum that follows the last page of a restored file. */
const SEAL_BYTES = 52;

/** Number of events, by kind. */
export type Tally = Map<string, number>;

interface Entry {
  readonly timeMs: number;
  readonly batch: Uint8Array | null;
  readonly state: State;
}

interface ModelNode {
  readonly uploader: Uploader;
  /** Null while it applies every entry at once. */
  frozenAt: number | null;
  purgedIndex: number;
}

class FaultyStore implements BackupStore {
  readonly objects = new Map<string, Uint8Array>();
  readonly corrupted = new Set<Uint8Array>();
  /** Uploads that have timed out, and still arrive. */
  readonly #late: (() => void)[] = [];
  readonly #random: Random;
  #failureCount = 0;
  isFailing = false;
  /** The number of objects beyond which uploads are refused. */
  capacity = Number.POSITIVE_INFINITY;
  /** The deletions that have removed the newest restorable state. The uploader would catch an exception. */
  readonly harmfulDeletions: string[] = [];
  /** The number of snapshots that were deleted while the store was full. */
  prunedWhileFull = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  async put(key: string, bytes: Uint8Array): Promise<void> {
    if (this.objects.size >= this.capacity) {
      throw Object.assign(new Error('the store is full'), { code: 'EPERM' });
    }
    if (this.isFailing && this.#random.once(4)) {
      this.#late.push(() => this.objects.set(key, bytes));
      throw this.#failure('timeout');
    }
    this.#mayFail();
    this.objects.set(key, bytes);
  }

  async get(key: string): Promise<Uint8Array | null> {
    this.#mayFail();
    return this.objects.get(key) ?? null;
  }

  async *list(prefix: string): AsyncIterable<string> {
    this.#mayFail();
    const keys = [...this.objects.keys()].filter((key) => key.startsWith(prefix));
    while (keys.length > 0) {
      yield* keys.splice(this.#random.below(keys.length), 1);
    }
  }

  async delete(keys: readonly string[]): Promise<void> {
    for (const key of keys) {
      this.#mayFail();
      const clusterId = key.replace('damaged/', '').split('/')[1];
      const before = this.#newestRestorable(clusterId);
      this.prunedWhileFull += key.startsWith('snapshots/') && this.objects.size >= this.capacity ? 1 : 0;
      this.objects.delete(key);
      if (this.#newestRestorable(clusterId) < before) {
        this.harmfulDeletions.push(`${key} was needed for position ${before}`);
      }
    }
  }

  /** Corrupts the newest `count` snapshots. */
  corruptSnapshots(count: number): void {
    const snapshots = [...this.objects.keys()].flatMap((key) => parseSnapshotKey(key) ?? []);
    for (const key of snapshots.slice(-count).flatMap(partKeys)) {
      this.#corrupt(key);
    }
  }

  deliverLate(): void {
    for (const deliver of this.#late.splice(0)) {
      deliver();
    }
  }

  damage(kind: 'lose' | 'corrupt' | 'empty'): void {
    const [key] = [...this.objects].at(-1 - this.#random.below(Math.min(this.objects.size, 12) || 1)) ?? [];
    if (kind === 'empty') {
      this.objects.clear();
    } else if (key !== undefined && kind === 'lose') {
      this.objects.delete(key);
    } else if (key !== undefined) {
      this.#corrupt(key);
    }
  }

  /** Returns the newest position that intact objects lead to, or -1. It knows which are corrupt, and ignores the marks. */
  #newestRestorable(clusterId: string | undefined): number {
    const intact = new Set([...this.objects].filter(([, bytes]) => !this.corrupted.has(bytes)).map(([key]) => key));
    const snapshots = [...intact]
      .flatMap((key) => parseSnapshotKey(key) ?? [])
      .filter((snapshot) => snapshot.clusterId === clusterId && partKeys(snapshot).every((key) => intact.has(key)));
    const segments = [...intact]
      .flatMap((key) => parseSegmentKey(key) ?? [])
      .filter((each) => each.clusterId === clusterId);
    return new Chain({ snapshots, segments, unusable: new Set() }).end?.to.index ?? -1;
  }

  #corrupt(key: string): void {
    const bytes = this.objects.get(key);
    if (bytes !== undefined) {
      const damaged = Uint8Array.from(bytes);
      const at = this.#random.below(damaged.byteLength);
      damaged[at] = (damaged[at] ?? 0) + 1;
      this.corrupted.add(damaged);
      this.objects.set(key, damaged);
    }
  }

  #mayFail(): void {
    if (this.isFailing && this.#random.once(4)) {
      throw this.#failure('503 Slow Down');
    }
  }

  /** Every second one is a refusal, which is not repeated. Otherwise hardly any failure would reach the uploader. */
  #failure(message: string): Error {
    this.#failureCount += 1;
    return Object.assign(new Error(message), { code: this.#failureCount % 2 === 1 ? 'EACCES' : 'EIO' });
  }
}

export class BackupModel {
  readonly #random: Random;
  readonly #tree: StateTree;
  readonly #to: string;
  readonly #tally: Tally;
  readonly #store: FaultyStore;
  #config: UploaderDeps['config'];
  readonly #tuning: NonNullable<UploaderDeps['tuning']>;
  /** By log index. */
  #log: Entry[];
  /** The current log, and those that reverted disks have abandoned. */
  readonly #histories: Entry[][];
  /** The leader is the last. */
  #nodes: ModelNode[] = [];
  #nowMs = 0;
  #logTimeMs = 1000 * HOUR_MS;
  #clockOffsetMs = 0;
  #hasClockStepped = false;

  constructor(seed: number, tree: StateTree, directory: string, tally: Tally) {
    this.#random = new Random(seed);
    [this.#tree, this.#to, this.#tally] = [tree, join(directory, 'restored'), tally];
    this.#store = new FaultyStore(new Random(seed + 1));
    const [snapshotIntervalMs, retentionMs] = [
      this.#random.pick([1000, 3000, 24 * HOUR_MS]),
      this.#random.pick([1, 9000, 99 * HOUR_MS]),
    ];
    this.#config = { store: this.#store, intervalMs: 500, snapshotIntervalMs, retentionMs };
    this.#tuning = { mergeCount: this.#random.pick([2, 2, 3, 64]) };
    this.#log = [{ timeMs: this.#logTimeMs, batch: null, state: tree.root }];
    this.#histories = [this.#log];
    this.#elect();
  }

  async run(): Promise<void> {
    for (let step = 0; step < STEPS; step += 1) {
      this.#advance(this.#random.once(30) ? HOUR_MS : 1 + this.#random.below(1000));
      await this.#act(this.#random.below(106));
      assert.deepEqual(this.#store.harmfulDeletions, []);
    }
    await this.#check();
    this.#store.isFailing = false;
    this.#store.capacity = Number.POSITIVE_INFINITY;
    for (let count = 0; count < 2; count += 1) {
      this.#advance(CHECK_INTERVAL_MS);
      await this.#step(this.#leader, 2);
    }
    assert.equal(this.#leader.uploader.status.problem, null, 'the backup does not recover');
    await this.#restoreCorrectedTime();
    await this.#restoreAtRandom();
    assert.deepEqual(this.#store.harmfulDeletions, []);
    if (this.#store.prunedWhileFull > 0) {
      this.#count('full stores that were pruned');
    }
    if ([...this.#store.objects.keys()].some((key) => /_[12][\da-f]{8}_/.test(key))) {
      this.#count('stores with merged segments');
    }
  }

  async #act(kind: number): Promise<void> {
    if (kind < 28) {
      this.#write();
      // Otherwise few chains would be long enough to be merged.
      await this.#step(this.#leader, this.#random.below(2));
    } else if (kind < 54) {
      await this.#step(this.#leader);
    } else if (kind < 62) {
      await this.#step(this.#nodes[this.#random.below(this.#nodes.length)] ?? this.#leader);
    } else if (kind < 68) {
      this.#elect();
    } else if (kind < 71) {
      this.#leader.purgedIndex = this.#log.length - 1;
    } else if (kind < 74) {
      this.#revert();
    } else if (kind < 77) {
      this.#stepClock();
    } else if (kind < 83) {
      this.#store.isFailing = this.#random.once(2);
      this.#store.deliverLate();
    } else if (kind < 91) {
      this.#count('damaged stores');
      this.#store.damage(this.#random.pick(['lose', 'lose', 'lose', 'corrupt', 'corrupt', 'corrupt', 'empty']));
    } else if (kind < 93) {
      await this.#close();
    } else if (kind < 100) {
      await (kind < 96 ? this.#check() : this.#restoreAtRandom());
    } else if (kind < 103) {
      this.#store.capacity = Number.POSITIVE_INFINITY;
    } else {
      await this.#fillStore();
    }
  }

  /** The store fills up, perhaps while its newest snapshots are corrupt. An operator may then lower the retention. */
  async #fillStore(): Promise<void> {
    this.#count('full stores');
    this.#store.capacity = this.#store.objects.size + this.#random.pick([0, 0, 1, 3]);
    if (this.#random.once(2)) {
      this.#count('corrupt snapshots');
      this.#store.corruptSnapshots(this.#random.pick([1, 2, 2, 3]));
    }
    if (!this.#random.once(3)) {
      this.#count('lowered retentions');
      this.#config = { ...this.#config, retentionMs: 1 };
      this.#elect();
    }
    this.#write();
    await this.#step(this.#leader, 2);
  }

  get #leader(): ModelNode {
    return this.#nodes.at(-1) ?? assert.fail('no leader');
  }

  get #last(): Entry {
    return this.#log.at(-1) ?? assert.fail('no entry');
  }

  #advance(durationMs: number): void {
    this.#nowMs += durationMs;
    this.#logTimeMs += durationMs;
  }

  #append(batch: Uint8Array | null, state: State): void {
    this.#log.push({ timeMs: this.#logTimeMs, batch, state });
  }

  /** Appends a batch, sometimes followed by its duplicate or by one that has lost to it. */
  #write({ isForced = false } = {}): void {
    const [before, branch] = [this.#last.state, this.#histories.length - 1];
    if (before.depth < WRITES_MAX || isForced) {
      const { entry, state } = this.#tree.next(before, branch);
      this.#append(entry, state);
      if (this.#random.once(4)) {
        this.#append(this.#random.once(2) ? entry : this.#tree.next(before, REVERTS_MAX + 1).entry, state);
      }
    }
  }

  /** The old leader may not notice, and the new one may have received a copy in place of the log. */
  #elect(): void {
    const deposed = this.#nodes.slice(-1);
    for (const node of deposed) {
      node.frozenAt = this.#log.length - 1;
    }
    const purgedIndex = this.#random.once(4) ? this.#log.length - 1 : 0;
    this.#append(null, this.#last.state);
    this.#nodes = [...deposed, this.#newNode(false, 0), this.#newNode(true, purgedIndex)];
  }

  #revert(): void {
    if (this.#histories.length <= REVERTS_MAX) {
      this.#count('reverted disks');
      this.#store.deliverLate();
      const { length } = this.#log;
      this.#log = this.#log.slice(0, 1 + this.#random.below(this.#log.length));
      this.#histories.push(this.#log);
      this.#nodes = [];
      this.#elect();
      // If the log passes its former end before the store is read, only the checksums show the other history.
      for (const outruns = this.#random.once(2); outruns && this.#log.length <= length;) {
        this.#write();
        this.#append(null, this.#last.state);
      }
    }
  }

  /** The log time holds back a step of the clocks, or follows them far into the future. */
  #stepClock(): void {
    this.#count('clock steps');
    this.#hasClockStepped = true;
    const jumpMs = this.#random.once(4) ? 150 * HOUR_MS : 0;
    this.#logTimeMs += jumpMs;
    this.#clockOffsetMs += jumpMs > 0 ? -jumpMs : this.#random.pick([-60_000, 60_000, -HOUR_MS, HOUR_MS]);
  }

  #newNode(isLeader: boolean, purgedIndex: number): ModelNode {
    const log = this.#log;
    const entryAt = (index: number): Entry => log[index] ?? assert.fail(`no entry ${index}`);
    const point = () => {
      const index = node.frozenAt ?? log.length - 1;
      return { index, timeMs: entryAt(index).timeMs, checksum: entryAt(index).state.checksum };
    };
    const readBatches = async (index: number) => {
      const { batch, timeMs } = entryAt(index);
      return { batches: batch === null ? [] : [{ index, timeMs, batch }], nextIndex: index + 1 };
    };
    const snapshot = async () => {
      const { copy } = entryAt(point().index).state;
      return {
        point: point(),
        positionOffset: 0,
        chunks: () => ReadableStream.from([copy]),
        close: async () => undefined,
      };
    };
    const deps: UploaderDeps = {
      config: this.#config,
      tuning: this.#tuning,
      logger: SILENT,
      clock: { nowMs: () => this.#nowMs, pause: async (durationMs) => this.#advance(durationMs) },
      source: { point, snapshot },
      log: {
        read: async (from, until) =>
          from.index < node.purgedIndex ? { type: 'unavailable' } : readSegment(readBatches, from, until),
        clockOffsetMs: async () => (node === this.#leader ? this.#clockOffsetMs : null),
        waitUntilFresh: async () => {
          node.frozenAt &&= log.length - 1;
        },
      },
    };
    const node: ModelNode = {
      uploader: new Uploader(deps, { clusterId: 'shop', term: 1, isLeader }),
      frozenAt: null,
      purgedIndex,
    };
    return node;
  }

  async #step({ uploader }: ModelNode, count = 1): Promise<void> {
    for (let done = 0; done < count; done += 1) {
      await uploader.step();
      await uploader.whenIdle();
    }
  }

  async #check(): Promise<void> {
    this.#store.deliverLate();
    this.#advance(CHECK_INTERVAL_MS);
    // The second step repairs what the first has found.
    await this.#step(this.#leader, 1 + this.#random.below(2));
    const isClean = this.#leader.uploader.status.problem === null;
    this.#count(isClean ? 'clean checks' : 'checks that report a failure');
    if (isClean) {
      await this.#restoreLatest();
    }
  }

  /** `close` reads no object back, so it cannot know of a corrupt one. */
  async #close(): Promise<void> {
    const { uploader } = this.#leader;
    this.#store.deliverLate();
    const isStored = await uploader.finish().then(
      () => true,
      () => false,
    );
    await uploader.whenIdle();
    if (isStored && !this.#hasCorruptObject) {
      await this.#restoreLatest();
    }
    this.#nodes = [];
    this.#elect();
  }

  get #hasCorruptObject(): boolean {
    const { objects, corrupted } = this.#store;
    return [...objects].some(([key, bytes]) => corrupted.has(bytes) && !objects.has(`damaged/${key}`));
  }

  get #clusterId(): string | undefined {
    return this.#leader.uploader.clusterId ?? undefined;
  }

  async #restoreLatest(): Promise<void> {
    const { report, bytes } = await this.#restore({ clusterId: this.#clusterId });
    assert.deepEqual([report.position, report.isLatest], [this.#log.length - 1, true]);
    assert.ok(this.#last.state.file.equals(bytes));
  }

  /** Whatever the clocks have done before, a time between two later writes selects the first of them. */
  async #restoreCorrectedTime(): Promise<void> {
    const states: State[] = [];
    for (let count = 0; count < 2; count += 1) {
      this.#advance(10);
      this.#write({ isForced: true });
      states.push(this.#last.state);
      await this.#step(this.#leader);
    }
    const time = new Date(this.#logTimeMs + this.#clockOffsetMs - 5);
    if (this.#config.retentionMs > 1) {
      const { bytes } = await this.#restore({ clusterId: this.#clusterId, time });
      assert.ok(states[0]?.file.equals(bytes));
    }
    await this.#restoreLatest();
  }

  async #restoreAtRandom(): Promise<void> {
    const ranges = await this.#whileReliable(() => listBackups(this.#store));
    const range = ranges[this.#random.below(ranges.length || 1)];
    const history = this.#histories[this.#random.below(this.#histories.length)] ?? this.#log;
    const position = this.#random.below(history.length + 1);
    const timeMs = (history[position]?.timeMs ?? this.#logTimeMs) + this.#random.below(3) - 1;
    const target = this.#random.pick<Pick<RecoverOptions, 'time' | 'position'>>([
      {},
      { position },
      { position },
      { time: new Date(timeMs) },
      { time: new Date(timeMs) },
    ]);
    const isListed = range && 'position' in target && range.from.position <= position && position <= range.to.position;
    try {
      await this.#restore({ ...target, clusterId: range?.clusterId });
    } catch (error) {
      const isClear = error instanceof RangeError || Object(error).code === 'CORRUPTION';
      if (!isClear || (isListed && !this.#hasCorruptObject)) {
        throw error;
      }
      assert.match(
        String(error),
        /has a gap|before the oldest|after the end|no backup|no complete snapshot|several clusters/,
      );
      this.#count('restores that fail clearly');
    }
    if (range !== undefined && !this.#hasCorruptObject) {
      await this.#restore({ clusterId: range.clusterId, position: this.#random.pick([range.from, range.to]).position });
    }
  }

  async #restore(options: Omit<RecoverOptions, 'store' | 'to'>): Promise<{ report: RecoveryReport; bytes: Buffer }> {
    const report = await this.#whileReliable(() => recoverDatabase({ ...options, store: this.#store, to: this.#to }));
    assert.equal(findBrokenSeal(this.#to), null);
    const bytes = readFileSync(this.#to).subarray(0, -SEAL_BYTES);
    rmSync(this.#to);
    this.#count('restores');
    const timeMs = options.time?.getTime() ?? Number.POSITIVE_INFINITY;
    assert.ok(report.time.getTime() <= timeMs);
    const isExpectedIn = (history: readonly Entry[]): boolean => {
      const isTimed = options.time !== undefined && !report.isLatest && !this.#hasClockStepped;
      const requested = isTimed ? history.findLastIndex((entry) => entry.timeMs <= timeMs) : options.position;
      return [report.position, requested ?? report.position].every((index) => history[index]?.state.file.equals(bytes));
    };
    assert.ok(this.#histories.some(isExpectedIn), `${JSON.stringify(options)} gave ${JSON.stringify(report)}`);
    return { report, bytes };
  }

  async #whileReliable<T>(run: () => Promise<T>): Promise<T> {
    const { isFailing } = this.#store;
    this.#store.isFailing = false;
    try {
      return await run();
    } finally {
      this.#store.isFailing = isFailing;
    }
  }

  #count(what: string): void {
    this.#tally.set(what, (this.#tally.get(what) ?? 0) + 1);
  }
}
