/**
 * Runs the continuous backup, with one `Uploader` per Raft term. A backup store cannot be passed to another thread, so
 * this runs on the application thread and polls the Raft node for leadership changes. Noticing a lost leadership late
 * is harmless, because a deposed leader can only add correct objects (format.ts).
 */
import { type Logger, StorageError } from 'zlayer-consensus';
import { backgroundTimers } from 'zlayer-consensus/toolkit';
import { readOffset } from '../replica/position-offset.ts';
import type { SqliteStateMachine } from '../replica/state-machine/sqlite-state-machine.ts';
import { nowMs, pause, within } from '../system/pause.ts';
import type { Point } from './format.ts';
import type { RemoteLogSource } from './log-source.ts';
import type { BackupConfig } from './options.ts';
import { type BackupSource, Uploader } from './uploader.ts';

/**
 * The longest time between two checks of the leadership. It limits how long a new leader takes to continue the backup.
 */
const POLL_INTERVAL_MAX_MS = 250;

export interface ContinuousBackupDeps {
  readonly config: BackupConfig;
  readonly log: RemoteLogSource;
  readonly state: SqliteStateMachine;
  readonly logger: Logger;
}

export class ContinuousBackup {
  readonly #deps: ContinuousBackupDeps;
  /** The uploader of the latest term in which this node knew a leader. */
  #uploader: Uploader | null = null;
  /** Aborting this controller ends the loop that runs the current uploader's steps. */
  #stepping = new AbortController();
  /**
   * Resolves once the current loop of steps has ended. Never rejects. The next uploader waits for it, so that calls do
   * not accumulate while the store hangs.
   */
  #stepsEnded: Promise<void> = Promise.resolve();
  #isFinishing = false;

  /** Starts the backup, which runs until the database is closed. */
  constructor(deps: ContinuousBackupDeps) {
    this.#deps = deps;
    this.#run().catch((error: unknown) => {
      if (!deps.state.closed.aborted) {
        deps.logger.error({ error }, `the continuous backup has stopped: ${error}`);
      }
    });
  }

  /**
   * Uploads everything that this node has applied. The caller must stop the writes first.
   * @throws StorageError if that fails or takes longer than `timeoutMs`
   */
  async finish(timeoutMs: number): Promise<void> {
    const finish = async (): Promise<string | null> => {
      await this.#followLeadership();
      this.#isFinishing = true;
      this.#stepping.abort();
      await this.#stepsEnded;
      await this.#uploader?.finish();
      return this.#uploader === null ? 'this node has not had a leader' : null;
    };
    const late = (): string => this.#uploader?.status.problem ?? `the store did not respond within ${timeoutMs} ms`;
    const problem = await within(timeoutMs, finish().catch(String), late);
    if (problem !== null) {
      throw new StorageError(`the database is closed, but its backup may lack the latest transactions: ${problem}`);
    }
  }

  async #run(): Promise<void> {
    const { config, state } = this.#deps;
    try {
      for (;;) {
        await this.#followLeadership();
        await pause(Math.min(config.intervalMs, POLL_INTERVAL_MAX_MS), state.closed);
      }
    } finally {
      this.#stepping.abort();
      this.#uploader?.stop();
    }
  }

  async #followLeadership(): Promise<void> {
    const { log, state } = this.#deps;
    const previous = this.#uploader;
    const before = previous?.leadership;
    const reported = await log.report(
      previous?.status ?? { lagMs: 0, problem: null, retentionProblem: null, neededIndex: 0 },
    );
    // Without a current report, this node continues in its last term as a follower.
    const asFollower = before === undefined ? undefined : { ...before, isLeader: false };
    const leadership = reported ?? asFollower;
    if (leadership === undefined) {
      return;
    }
    const isUnchanged = leadership.term === before?.term && leadership.isLeader === before.isLeader;
    const wasReplacedMeanwhile = previous !== this.#uploader;
    const isEnding = this.#isFinishing || state.closed.aborted;
    if (isUnchanged || wasReplacedMeanwhile || isEnding) {
      return;
    }
    this.#stepping.abort();
    previous?.stop();
    // The time limit of a call that hangs must not keep the process alive after `close`.
    const time = { clock: { nowMs, pause }, timers: backgroundTimers };
    const uploader = new Uploader({ ...this.#deps, ...time, source: sourceOf(state) }, leadership);
    this.#uploader = uploader;
    this.#stepping = new AbortController();
    const { signal } = this.#stepping;
    this.#stepsEnded = this.#stepsEnded.then(() => previous?.whenIdle()).then(() => this.#step(uploader, signal));
  }

  async #step(uploader: Uploader, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const dueMs = nowMs() + this.#deps.config.intervalMs;
      await uploader.step();
      // `pause` rejects only when the signal aborts.
      await pause(Math.max(0, dueMs - nowMs()), signal).catch(() => undefined);
    }
  }
}

function sourceOf(state: SqliteStateMachine): BackupSource {
  const point = (): Point => {
    if (state.condition !== 'valid') {
      throw new StorageError(`the database file of this node is ${state.condition}`);
    }
    const { lastApplied, lastTimeMs } = state.applied();
    return { index: lastApplied.index, timeMs: lastTimeMs, checksum: state.contentChecksum };
  };
  return {
    point,
    // The point matches the snapshot, because `state.snapshot` captures the state before its first `await`.
    snapshot: async () => ({
      point: point(),
      positionOffset: readOffset(state.connection),
      ...(await state.snapshot()),
    }),
  };
}
