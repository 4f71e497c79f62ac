/**
 * Lease reads (thesis §6.4.1) that do not ask the consensus thread. That thread publishes the leader's read lease and its
 * commit index in shared memory, and the application's thread compares them with the clock and with its file.
 */
import type { LogIndex, ReadOptions } from 'zlayer-consensus';
import { systemTimers } from 'zlayer-consensus/toolkit';
import { SYSTEM_CLOCK, type Time } from '../../system/pause.ts';

const UNTIL_MS = 0;
const COMMIT_INDEX = 1;

/**
 * The values of `Extension.onReadLease`, which one thread writes and another reads. Both threads use `performance.now`,
 * which Node.js counts from the start of the process. If a runtime counts from the start of each thread instead, the
 * lease only seems to end earlier, because the consensus thread starts later than the thread that reads.
 */
export class SharedLease {
  readonly memory: SharedArrayBuffer;
  readonly #values: BigInt64Array;

  /** New memory holds no lease. */
  constructor(memory: SharedArrayBuffer = new SharedArrayBuffer(2 * BigInt64Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#values = new BigInt64Array(memory);
  }

  // The commit index is written first and read last, so a reader never pairs a lease with an index from before it.
  publish(untilMs: number, commitIndex: LogIndex): void {
    Atomics.store(this.#values, COMMIT_INDEX, BigInt(commitIndex));
    Atomics.store(this.#values, UNTIL_MS, BigInt(Math.max(0, Math.floor(untilMs))));
  }

  /** True if a state at `appliedIndex` has every write that any node acknowledged before `nowMs`. */
  covers(appliedIndex: LogIndex, nowMs: number): boolean {
    const isHeld = nowMs < Number(Atomics.load(this.#values, UNTIL_MS));
    return isHeld && appliedIndex >= Number(Atomics.load(this.#values, COMMIT_INDEX));
  }
}

/**
 * The most reads that complete without yielding to the event loop, and the most time that they may take. A caller that
 * awaits reads in a loop would otherwise keep timers, sockets and this node's writes from running.
 */
const READS_PER_TURN = 256;
const TURN_MS = 0.25;

const SYSTEM: Time = { clock: SYSTEM_CLOCK, timers: systemTimers };

/** Decides on the application's thread whether a lease read may run without asking the node. */
export class LeaseReads {
  readonly #isCovered: (nowMs: number) => boolean;
  readonly #time: Time;
  /** The reads in this turn of the event loop. Null before the first one. */
  #turn: { count: number; readonly sinceMs: number; readonly ended: Promise<void> } | null = null;

  /** `isCovered` is `SharedLease.covers` for the local state. */
  constructor(isCovered: (nowMs: number) => boolean, time: Time = SYSTEM) {
    this.#isCovered = isCovered;
    this.#time = time;
  }

  /** Returns false if the read must ask the node. Returns a promise if the read must first yield to the event loop. */
  admit({ signal, timeoutMs, maxAgeMs }: ReadOptions): boolean | Promise<boolean> {
    // Errors are left to the node.
    const hasValidTimeout = timeoutMs === undefined || (Number.isFinite(timeoutMs) && timeoutMs > 0);
    if (!hasValidTimeout || maxAgeMs !== undefined || signal?.aborted === true) {
      return false;
    }
    const { clock } = this.#time;
    const nowMs = clock.nowMs();
    this.#turn ??= { count: 0, sinceMs: nowMs, ended: this.#endTurn() };
    const turn = this.#turn;
    turn.count += 1;
    if (turn.count <= READS_PER_TURN && nowMs - turn.sinceMs < TURN_MS) {
      return this.#isCovered(nowMs);
    }
    return turn.ended.then(() => signal?.aborted !== true && this.#isCovered(clock.nowMs()));
  }

  #endTurn(): Promise<void> {
    return new Promise((resolve) =>
      this.#time.timers.scheduleImmediate(() => {
        this.#turn = null;
        resolve();
      }),
    );
  }
}
