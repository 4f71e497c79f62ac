/** Builds snapshots of this node's state, so that the log can be cut. */

import { SnapshotError } from '../base/errors.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { Random, Timers } from '../ports/clock.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { AppliedState, ContentChecksum, StateMachine, StateSnapshot } from '../ports/state-machine.ts';
import type { SnapshotSpace } from './fail-stop-snapshots.ts';

export interface SnapshotBuilderParts {
  readonly stateMachine: StateMachine<unknown, unknown>;
  readonly snapshotStore: SnapshotSpace;
  readonly timers: Timers;
  readonly random: Random;
  /** Build after every entry whose index is a multiple of this, unless the log is short beside the last one; 0 = never. */
  readonly logsSinceLast: number;
  /** Build also when the log since the last one has so many bytes, and not fewer than that one; 0 = never for that. */
  readonly logBytesSinceLast: number;
  /** What the entries after `afterIndex` count for, up to `index`. */
  readonly logBytes: (afterIndex: LogIndex, index: LogIndex) => number;
  /** `null` when nothing is being applied, or resolves when that is so. */
  readonly whenConsistent: () => Promise<void> | null;
  /** Resolves when everything up to `index` is applied and on the disk of this node's log. */
  readonly whenDurable: (index: LogIndex) => Promise<void>;
  /** May a snapshot be written now? Not while one of the leader's is about to be installed. */
  readonly mayWrite: () => boolean;
  /** Has one of the leader's begun to arrive since? */
  readonly hasGivenWay?: () => boolean;
  /** Nothing may be made of this state. */
  readonly isStateWrong: () => boolean;
  /** A log in memory costs more while it is kept than a snapshot does. */
  readonly isLogDurable: boolean;
  /** `checksum`: of the content of the state, if the state machine has one. */
  readonly onBuilt: (snapshot: StoredSnapshot, checksum: ContentChecksum | null) => void;
  readonly onFailed: (error: unknown) => void;
  /** Of a state that is only synced when a snapshot is due. */
  readonly inPlace?: InPlace | undefined;
}

export interface InPlace {
  /** See `StateMachine.syncInPlace`. */
  readonly sync: () => Promise<number>;
  /** The state's own files hold all up to there: for the log that is as good as a snapshot. */
  readonly onSynced: (meta: SnapshotMeta) => void;
  /** Bytes that a snapshot may take on the disk now. */
  readonly roomBytes: () => Promise<number>;
}

/** Part of the policy's interval to wait after a failure. */
const RETRY_AFTER = 0.1;

/** A smaller snapshot is built for a log of any size. */
const SMALL_BYTES: number = 1024 * 1024;

/** The size of an interval is that of its last entries: the core does not know many more. */
const MEASURED_ENTRIES = 10_000;

/** No more intervals go by without a snapshot, however small the requests are. */
const INTERVALS_MAX = 1024;

/**
 * Even a small snapshot costs a node some milliseconds, and flushes. With intervals of so many entries or more, one in
 * each `PACE_MS` of the log's time is enough; shorter ones were chosen on purpose.
 */
const PACED_ENTRIES_MIN = 10_000;
const PACE_MS = 1000;

/** One of so many is built at any pace: the log's time stands still while a clock that was set back catches up. */
const PACED_INTERVALS_MAX = 32;

export class SnapshotBuilder {
  readonly #parts: SnapshotBuilderParts;
  #lastIndex: LogIndex;
  #lastBytes: number;
  /** Where the last one was begun, whatever became of it: the log is measured from there. */
  #triedIndex: LogIndex;
  /** After a failure nothing is built by itself before this many entries are applied. */
  #retryIndex: LogIndex = 0;
  /** Up to here the log was too short for one, or too young. */
  #passedIndex: LogIndex;
  /** In which `PACE_MS` of the log's time one was last due. */
  #period: number | null = null;
  #building: Promise<StoredSnapshot | null> | null = null;
  #taking: Promise<void> | null = null;
  #syncing: Promise<void> | null = null;
  /** Somebody asked for the last one. */
  #isWanted = false;
  /** Of the log that came while the last one was built. */
  #meanwhileBytes = 0;
  #isStopped = false;

  /** `lastBytes`: the size of the last snapshot. */
  constructor(parts: SnapshotBuilderParts, lastSnapshot: LogId, lastBytes: number) {
    this.#parts = parts;
    // The log may begin where no snapshot ends, also if it was an earlier run that synced in place.
    this.#lastIndex = lastBytes === 0 ? 0 : lastSnapshot.index;
    this.#passedIndex = lastSnapshot.index;
    this.#lastBytes = lastBytes;
    this.#triedIndex = lastSnapshot.index;
  }

  /** The entry after which the next one may be built: the same on all nodes, so that their states can be compared. */
  get nextIndex(): LogIndex {
    const { logsSinceLast, isStateWrong } = this.#parts;
    if (logsSinceLast === 0 || this.#building !== null || isStateWrong()) {
      return Number.POSITIVE_INFINITY;
    }
    const seenIndex = Math.max(this.#lastIndex, this.#passedIndex);
    return Math.max((Math.floor(seenIndex / logsSinceLast) + 1) * logsSinceLast, this.#retryIndex);
  }

  /** Until it resolves nothing may be applied: the state is being taken as it is, to be compared. */
  get taking(): Promise<void> | null {
    return this.#taking;
  }

  get isBuilding(): boolean {
    return this.#building !== null;
  }

  onApplied(appliedIndex: LogIndex): void {
    if (!this.#isDue(appliedIndex) && !this.#isLogLarge(appliedIndex)) {
      return;
    }
    const { logsSinceLast, inPlace } = this.#parts;
    if (inPlace !== undefined) {
      this.#passedIndex = appliedIndex;
      if (this.#syncing !== null || this.#isLogWanted(appliedIndex)) {
        return;
      }
      this.#syncing = this.#sync(inPlace).finally(() => {
        this.#syncing = null;
      });
    }
    this.#triedIndex = appliedIndex;
    const work = this.#syncing ?? this.build();
    work.catch((error: unknown) => {
      // Whatever is wrong, it is not put right by trying with every entry.
      this.#retryIndex = appliedIndex + Math.ceil(logsSinceLast * RETRY_AFTER);
      this.#parts.onFailed(error);
    });
  }

  /** A snapshot came from the leader. */
  onInstalled(index: LogIndex, sizeBytes: number): void {
    this.#lastIndex = Math.max(this.#lastIndex, index);
    this.#triedIndex = Math.max(this.#triedIndex, index);
    this.#lastBytes = sizeBytes;
  }

  /**
   * Builds one now, or joins the one being built. `null` when nothing was applied since the last one.
   * @throws what the state machine throws: the node goes on with the log it has; or what the store does: it stops
   */
  build(): Promise<StoredSnapshot | null> {
    if (this.#building !== null) {
      return this.#building;
    }
    const building = this.#build().finally(() => {
      this.#building = null;
    });
    this.#building = building;
    return building;
  }

  /** Builds one, also when nothing was applied since the last one: that one can't be used. */
  rebuild(): Promise<StoredSnapshot | null> {
    if (this.#building === null) {
      this.#lastIndex = 0;
    }
    return this.build();
  }

  /** Starts no further one; resolves when the one being built has ended. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.allSettled([this.#building, this.#syncing]);
  }

  async #sync({ sync, onSynced }: InPlace): Promise<void> {
    // Taken first: what is applied meanwhile need not be on the disk afterwards.
    const applied = this.#parts.stateMachine.applied();
    this.#isWanted = false;
    this.#lastBytes = await sync();
    await this.#parts.whenDurable(applied.lastApplied.index);
    if (!this.#isStopped) {
      onSynced(this.#meta(applied));
    }
  }

  /**
   * Whoever asked for a snapshot, a peer or a backup, goes on with the log behind it: that stays until it is large.
   * What came during the build does not count, nor as much again, which comes while that is copied.
   */
  #isLogWanted(appliedIndex: LogIndex): boolean {
    const keptBytes = Math.max(this.#parts.logBytesSinceLast, this.#lastBytes) + 2 * this.#meanwhileBytes;
    const isFew = appliedIndex - this.#lastIndex < INTERVALS_MAX * MEASURED_ENTRIES;
    return this.#isWanted && isFew && this.#bytesSinceLast(appliedIndex) < keptBytes;
  }

  #bytesSinceLast(appliedIndex: LogIndex): number {
    const entries = appliedIndex - this.#lastIndex;
    const measured = Math.min(entries, MEASURED_ENTRIES);
    return entries > 0 ? (this.#parts.logBytes(appliedIndex - measured, appliedIndex) / measured) * entries : 0;
  }

  /** Nobody may have left room for what is so rare, and a full disk would stop one leader after the other. */
  async #requireRoom({ sync, roomBytes }: InPlace): Promise<void> {
    const neededBytes = await sync();
    if (neededBytes > (await roomBytes())) {
      throw new SnapshotError(`a snapshot needs about ${neededBytes} bytes beside minFreeDiskBytes: make room`);
    }
  }

  async #build(): Promise<StoredSnapshot | null> {
    const { snapshotStore, stateMachine, mayWrite, isStateWrong, onBuilt, whenDurable, inPlace } = this.#parts;
    if (inPlace !== undefined) {
      await this.#requireRoom(inPlace);
      this.#isWanted = true;
    }
    const isWhole = this.#parts.whenConsistent();
    if (isWhole !== null) {
      await isWhole;
    }
    if (this.#isStopped) {
      return null;
    }
    const view = await this.#take();
    try {
      const { lastApplied } = view.applied;
      if (this.#isStopped || lastApplied.index <= this.#lastIndex || !mayWrite()) {
        return null;
      }
      const meta = this.#meta(view.applied);
      const writer = await snapshotStore.create(meta, view.codecId);
      try {
        for await (const chunk of view.chunks()) {
          await writer.write(chunk);
          await this.#breathe();
          if (this.#isStopped) {
            return null;
          }
        }
        // Soon the log will be gone: what the store holds by now must be as good.
        await stateMachine.verify?.(meta, view.codecId, writer.chunks());
        await whenDurable(lastApplied.index);
        if (this.#isStopped || isStateWrong()) {
          return null;
        }
        const snapshot = await writer.publish();
        this.#lastIndex = Math.max(this.#lastIndex, lastApplied.index);
        this.#lastBytes = snapshot.sizeBytes;
        this.#meanwhileBytes = this.#bytesSinceLast(stateMachine.applied().lastApplied.index);
        onBuilt(snapshot, view.checksum?.() ?? null);
        return snapshot;
      } catch (error) {
        if (this.#parts.hasGivenWay?.() === true) {
          return null;
        }
        throw error;
      } finally {
        await writer.close({ keep: false });
      }
    } finally {
      await view.close();
    }
  }

  #isDue(appliedIndex: LogIndex): boolean {
    if (appliedIndex < this.nextIndex) {
      return false;
    }
    const isRepeated = this.#retryIndex > this.#triedIndex;
    const isDue = isRepeated || (this.#isWorthIt(appliedIndex) && this.#isTime(appliedIndex));
    this.#passedIndex = isDue ? this.#passedIndex : appliedIndex;
    return isDue;
  }

  /**
   * A state of a million objects is not written for each ten thousand small requests, but when these take as much room.
   * Until then only every second, fourth, eighth ... of the entries counts: so nodes that know a little more or less of
   * their logs still build after the same ones.
   */
  #isWorthIt(appliedIndex: LogIndex): boolean {
    const { logsSinceLast, logBytes } = this.#parts;
    if (this.#lastBytes <= SMALL_BYTES) {
      return true;
    }
    const measured = Math.min(logsSinceLast, MEASURED_ENTRIES);
    const intervalBytes = (logBytes(appliedIndex - measured, appliedIndex) / measured) * logsSinceLast;
    let intervals = 1;
    while (intervals * intervalBytes < this.#lastBytes && intervals < INTERVALS_MAX) {
      intervals *= 2;
    }
    return Math.floor(appliedIndex / logsSinceLast) % intervals === 0;
  }

  /** The time of an entry is the same on all nodes, and so is which one is the first of its period. */
  #isTime(appliedIndex: LogIndex): boolean {
    const { logsSinceLast, stateMachine, isLogDurable } = this.#parts;
    const before = this.#period;
    this.#period = Math.floor(stateMachine.applied().lastTimeMs / PACE_MS);
    const isPaced =
      isLogDurable &&
      logsSinceLast >= PACED_ENTRIES_MIN &&
      Math.floor(appliedIndex / logsSinceLast) % PACED_INTERVALS_MAX > 0;
    return !isPaced || this.#period !== before;
  }

  /** Large requests fill the disk long before there are many; and a large state is not written for a short log. */
  #isLogLarge(appliedIndex: LogIndex): boolean {
    const { logBytesSinceLast, logBytes, isStateWrong } = this.#parts;
    if (logBytesSinceLast === 0 || this.#building !== null || isStateWrong()) {
      return false;
    }
    return logBytes(this.#triedIndex, appliedIndex) >= Math.max(logBytesSinceLast, this.#lastBytes);
  }

  #take(): Promise<StateSnapshot> {
    const { stateMachine, logsSinceLast } = this.#parts;
    const isCommon = stateMachine.applied().lastApplied.index % logsSinceLast === 0;
    const taken = stateMachine.snapshot();
    if (!isCommon) {
      return taken;
    }
    const end = (): void => {
      this.#taking = null;
    };
    this.#taking = taken.then(end, end);
    return taken;
  }

  #meta({ lastApplied, lastTimeMs, membership }: AppliedState): SnapshotMeta {
    const id = `${lastApplied.term}-${lastApplied.index}-${this.#parts.random.uniqueId()}`;
    return { id, lastLogId: lastApplied, lastTimeMs, membership };
  }

  /** Heartbeats and requests go between two chunks. */
  #breathe(): Promise<void> {
    return new Promise((resolve) => this.#parts.timers.scheduleImmediate(resolve));
  }
}
