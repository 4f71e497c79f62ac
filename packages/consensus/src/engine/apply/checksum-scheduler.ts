/**
 * Decides when a node computes the checksum of its state. The nodes compare these checksums (`state-check.ts`), and
 * each saves its latest one for the replay after a crash (`replay-check.ts`).
 *
 * Checksums can be compared only at the same log position. The nodes find common positions without writing anything:
 *
 * - The first entry with requests in each period of log time. Timestamps are replicated, so it is the same entry on all
 *   nodes. A period is a power of two, so nodes with different periods share all positions of the longer one.
 * - The last entry, once nothing has been applied for a period.
 *
 * ```text
 *   periods     |           |           |           |
 *   entries        a  b  c    d   e
 *   checksums      a          d               e
 * ```
 *
 * The period is chosen so that checksums take about 2% of the time.
 */

import type { Environment } from '../../base/environment.ts';
import type { SnapshotStore } from '../../base/ports/snapshot-store.ts';
import type { StateChecksum } from '../../base/ports/state-machine.ts';
import { isError } from '../../base/realm.ts';
import type { Entry } from '../../core/entry.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { Group } from '../group.ts';
import type { Health } from '../health.ts';
import type { ReplicatedState } from './replicated-state.ts';

const PERIOD_MIN_MS = 256;

/** A period is at least this many times as long as the last checksum took. */
const COST_FACTOR = 50;

/** A small state is compared within seconds, even if a busy machine makes its checksum look expensive. */
const SMALL_STATE = Object.freeze({ bytes: 1024 * 1024, periodMaxMs: 2048 });

export interface ChecksumSchedulerDeps {
  readonly health: Health;
  readonly group: Pick<Group, 'applyQueue' | 'whenDurable'>;
  readonly stateMachine: Pick<ReplicatedState, 'checksum'>;
  readonly snapshotStore: Pick<SnapshotStore, 'saveChecksum'>;
  /** If false, a checksum is computed only with a snapshot that all nodes build, and is not saved. */
  readonly isPeriodic: boolean;
}

export class ChecksumScheduler {
  /** Receives each checksum. */
  onChecksum: (checksum: StateChecksum) => void = () => undefined;
  readonly #env: Environment;
  readonly #deps: ChecksumSchedulerDeps;
  readonly #isPeriodic: boolean;
  #periodMs = PERIOD_MIN_MS;
  /** Each checksum moves this time ahead by `COST_FACTOR` times its duration. Further ones wait for it. */
  #paidMs = Number.NEGATIVE_INFINITY;
  /** The timestamp of the last entry with requests. */
  #lastTimeMs = Number.NEGATIVE_INFINITY;
  /** True while the applier is applying the first such entry of a period. */
  #isDue = false;
  /** The applied index at the last tick, and the time at which a tick first saw it. */
  #idle: { readonly index: LogIndex; readonly sinceMs: number } | null = null;
  /** The position of the last checksum that was started. */
  #checkedIndex: LogIndex = 0;
  #isComputing = false;
  #hasFailed = false;
  /** Counts the calls of `discard`, so that a checksum that was started earlier can be dropped. */
  #generation = 0;
  #unsaved: StateChecksum | null = null;
  #isSaving = false;

  constructor(env: Environment, deps: ChecksumSchedulerDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#isPeriodic = deps.stateMachine.checksum !== undefined && deps.isPeriodic;
  }

  /** See `ApplierDeps.endsCall`. */
  isDueAfter({ kind, timeMs }: Entry): boolean {
    if (!this.#isPeriodic || kind !== 'normal') {
      return false;
    }
    this.#isDue = Math.floor(timeMs / this.#periodMs) > Math.floor(this.#lastTimeMs / this.#periodMs);
    this.#lastTimeMs = timeMs;
    return this.#isDue;
  }

  /** Call when a call of `apply` has completed an entry. */
  onEntryEnd(): void {
    // A node that catches up passes many periods of log time per second, and must skip most of them.
    if (this.#isDue && this.#paidMs - this.#env.clock.nowMs() <= this.#periodMs) {
      this.#start();
    }
    this.#isDue = false;
  }

  /** Call once per heartbeat interval, with `Applier.isAtRest`. */
  tick(isAtRest: boolean): void {
    const { index } = this.#deps.group.applyQueue.applied;
    const nowMs = this.#env.clock.nowMs();
    if (this.#idle?.index !== index) {
      this.#idle = { index, sinceMs: nowMs };
    }
    if (this.#isPeriodic && nowMs >= Math.max(this.#idle.sinceMs + this.#periodMs, this.#paidMs) && isAtRest) {
      this.#start();
    }
  }

  /** See `SnapshotBuilderDeps.onCommonIndex`. */
  onCommonSnapshot(): void {
    if (!this.#isPeriodic) {
      this.#start();
    }
  }

  /** Drops the saved checksum and the one in progress, because the state was found to be wrong or was replaced. */
  discard(): void {
    this.#generation += 1;
    this.#checkedIndex = 0;
    this.#unsaved = null;
    if (this.#isPeriodic) {
      this.#deps.snapshotStore.saveChecksum?.(null).catch(this.#env.fail);
    }
  }

  /** Starts a checksum of the current state, unless one is in progress. Must be called between two entries. */
  #start(): void {
    const { group, stateMachine } = this.#deps;
    const { applied, isStateWrong } = group.applyQueue;
    const { checksum } = stateMachine;
    if (checksum !== undefined && !this.#isComputing && !isStateWrong && applied.index !== this.#checkedIndex) {
      this.#checkedIndex = applied.index;
      this.#compute(checksum).catch(this.#env.fail);
    }
  }

  async #compute(checksum: NonNullable<ReplicatedState['checksum']>): Promise<void> {
    const { clock, stopSignal } = this.#env;
    const generation = this.#generation;
    const startedMs = clock.nowMs();
    this.#isComputing = true;
    const result = await checksum().catch((error: unknown) => ({ error }));
    this.#isComputing = false;
    if (stopSignal.aborted || generation !== this.#generation) {
      return;
    }
    this.#charge(startedMs, 'error' in result ? Number.POSITIVE_INFINITY : result.sizeBytes);
    if ('error' in result) {
      this.#onFailure(result.error);
      return;
    }
    this.#hasFailed = false;
    this.#deps.health.withdraw('CHECKSUMS_FAIL');
    this.onChecksum(result.checksum);
    if (this.#isPeriodic) {
      await this.#save(result.checksum);
    }
  }

  #charge(startedMs: number, sizeBytes: number): void {
    const limitMs = sizeBytes <= SMALL_STATE.bytes ? SMALL_STATE.periodMaxMs : Number.POSITIVE_INFINITY;
    const chargeMs = Math.min(COST_FACTOR * (this.#env.clock.nowMs() - startedMs), limitMs);
    this.#paidMs = Math.max(this.#paidMs, startedMs) + chargeMs;
    this.#periodMs = 2 ** Math.ceil(Math.log2(Math.max(chargeMs, PERIOD_MIN_MS)));
  }

  /**
   * One failure may be transient, for example if copy-on-write gave up. It is tried again, and a second one is
   * reported.
   */
  #onFailure(error: unknown): void {
    const { nodeId } = this.#env;
    const { health } = this.#deps;
    if (this.#hasFailed) {
      const cause = isError(error) ? error.message : String(error);
      const effect = 'its state is not compared with those of the other nodes';
      health.state('CHECKSUMS_FAIL', `node ${nodeId} cannot compute the checksum of its state (${cause}); ${effect}`);
    } else {
      this.#checkedIndex = 0;
    }
    this.#hasFailed = true;
  }

  /** A replay reaches only entries that are durable in this node's log, so a checksum waits for its entry. */
  async #save(checksum: StateChecksum): Promise<void> {
    const { group, snapshotStore } = this.#deps;
    this.#unsaved = checksum;
    if (this.#isSaving || snapshotStore.saveChecksum === undefined) {
      return;
    }
    this.#isSaving = true;
    while (this.#unsaved !== null) {
      const next: StateChecksum = this.#unsaved;
      const generation = this.#generation;
      this.#unsaved = null;
      await group.whenDurable(next.at.index);
      if (generation === this.#generation) {
        await snapshotStore.saveChecksum(next);
      }
    }
    this.#isSaving = false;
  }
}
