/** Detects a hanging disk, a slow state machine and a blocked event loop. Its timer also drives all periodic checks. */

import type { Environment } from '../base/environment.ts';
import type { TimerHandle } from '../base/ports/clock.ts';
import type { ApplyQueue } from './apply/apply-queue.ts';
import type { Group } from './group.ts';
import type { Persister } from './replication/persister.ts';
import type { SnapshotBuilder } from './snapshot/snapshot-builder.ts';
import { StorageWait } from './storage-timeout.ts';

export interface WatchdogDeps {
  readonly group: Pick<Group, 'stepDown'> & { readonly applyQueue: Pick<ApplyQueue, 'startedMs'> };
  readonly persister: Pick<Persister, 'oldestWriteMs'>;
  readonly builder: Pick<SnapshotBuilder, 'isBuilding'>;
  /**
   * Returns the time until the next tick. While a log write is in flight, it must be the heartbeat interval, because
   * each tick adds that much to the write's waiting time.
   */
  readonly nextIntervalMs: () => number;
}

/** Checks the node on a timer. An operation that takes longer than a heartbeat interval counts as slow. */
export class Watchdog {
  readonly #env: Environment;
  readonly #deps: WatchdogDeps;
  #timer: TimerHandle | null = null;
  /** How late the current tick is. */
  #lateMs = 0;
  /** The time since which log writes had made no progress, as of the previous tick; `null` if none was in flight. */
  #previousOldestWriteMs: number | null = null;
  /**
   * The age of the oldest log write in flight, counted in ticks. Counting ticks excludes any time during which the
   * process was suspended.
   */
  readonly #writeWait: StorageWait;

  constructor(env: Environment, deps: WatchdogDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#writeWait = new StorageWait(env, 'write the log', env.config.storageTimeoutMs);
  }

  /** @param runChecks - Called at the end of each tick. */
  start(runChecks: () => void): void {
    const { clock, timers } = this.#env;
    const intervalMs = this.#deps.nextIntervalMs();
    const dueMs = clock.nowMs() + intervalMs;
    this.#timer = timers.setTimer(intervalMs, () => this.#tick(dueMs, runChecks));
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  /** Reports a late tick and a slow log write, which concern the whole process. Call it from `runChecks`. */
  reportDelays(): void {
    const { observer, config, events } = this.#env;
    const writeMs = this.#ageOf(this.#deps.persister.oldestWriteMs);
    observer.record('event-loop.late.ms', this.#lateMs);
    if (this.#lateMs > config.heartbeatIntervalMs) {
      events.emit({ type: 'slow', what: 'event-loop', ms: this.#lateMs });
    }
    if (writeMs > config.heartbeatIntervalMs) {
      events.emit({ type: 'slow', what: 'disk', ms: writeMs });
    }
  }

  #tick(dueMs: number, runChecks: () => void): void {
    if (this.#timer === null) {
      return;
    }
    const { clock, config, events } = this.#env;
    const { group, persister, builder } = this.#deps;
    this.#lateMs = Math.max(0, clock.nowMs() - dueMs);
    // A leader whose disk hangs still sends heartbeats, so no follower would start an election to replace it.
    if (this.#ageOf(persister.oldestWriteMs) > config.electionTimeoutMaxMs) {
      group.stepDown();
    }
    this.#checkWriteTimeout(persister.oldestWriteMs);
    // The duration of the running call of `apply`. During a build, that call may be waiting for the snapshot.
    const applyMs = this.#ageOf(group.applyQueue.startedMs);
    if (applyMs > config.heartbeatIntervalMs) {
      events.emit({ type: 'slow', what: builder.isBuilding ? 'snapshot' : 'apply', ms: applyMs });
    }
    runChecks();
    // A check may have stopped the node.
    if (this.#timer !== null) {
      this.start(runChecks);
    }
  }

  #checkWriteTimeout(oldestWriteMs: number | null): void {
    const { config, fail } = this.#env;
    const isStillWaiting = oldestWriteMs !== null && oldestWriteMs === this.#previousOldestWriteMs;
    this.#previousOldestWriteMs = oldestWriteMs;
    if (!isStillWaiting) {
      this.#writeWait.reset();
      return;
    }
    const error = this.#writeWait.add(config.heartbeatIntervalMs);
    if (error !== null) {
      fail(error);
    }
  }

  #ageOf(startedMs: number | null): number {
    return startedMs === null ? 0 : this.#env.clock.nowMs() - startedMs;
  }
}
