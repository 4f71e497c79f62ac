/** Reads of the state machine, each as fresh as its caller asks for. */

import { checkFunction, checkIndex, checkLogId } from '../base/arguments.ts';
import { CALL_OPTIONS, type CallOptions, Deadline } from '../base/call-options.ts';
import { ConsensusError, describeValue } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { ReadPosition } from '../engine/reads.ts';
import type { Runtime } from '../engine/runtime.ts';
import { copyOfData } from './copy-data.ts';
import { isCoreLeader, isLiveLeader, notLeaderError } from './leadership.ts';
import { retry } from './retry.ts';
import { SharedPosition } from './shared-position.ts';

/**
 * | level | sees | costs |
 * |---|---|---|
 * | `'linearizable'` | everything that was acknowledged before the call | a round to a quorum, shared by all waiting reads |
 * | `'lease'` | the same, if clocks drift no more than `clockDriftBound` | nothing on the leader; else as linearizable |
 * | `'leader'` | what the leader applied; an outdated leader may miss the newest writes | nothing; fails on other nodes |
 * | `'stale'` | some earlier state, with `maxAgeMs` at most that old | nothing; with `maxAgeMs` now and then a round |
 * | `{ atLeast }` | this log position and all before it, e.g. your own write | waiting until this node applied it |
 */
export type ReadConsistency = 'linearizable' | 'lease' | 'leader' | 'stale' | { readonly atLeast: LogId | LogIndex };

export interface ReadOptions extends CallOptions {
  /** Default `'linearizable'`. */
  readonly consistency?: ReadConsistency | undefined;
  /** Only with `'stale'`: how much older than the call the state may be, ms. Default: any age. */
  readonly maxAgeMs?: number | undefined;
}

const READ_OPTIONS: OptionNames<ReadOptions> = { ...CALL_OPTIONS, consistency: true, maxAgeMs: true };

const LEVELS: readonly unknown[] = ['linearizable', 'lease', 'leader', 'stale'] satisfies ReadConsistency[];

const RETRIED: ReadonlySet<string> = new Set(['NOT_LEADER', 'QUORUM_NOT_ENOUGH', 'UNREACHABLE']);

/** So many are answered without a turn, for so long. A loop of more would keep the node from all else. */
const LEASE_READS_PER_TURN = 1024;
const LEASE_READS_MS = 2;

/** Gets what the state machine shows of itself. */
type Query<T> = (view: unknown) => T;

/** @internal */
export class Reader {
  readonly #runtime: Runtime;
  readonly #position: SharedPosition;
  /** This node's state holds everything that was acknowledged before this monotonic time. */
  #freshAsOfMs = Number.NEGATIVE_INFINITY;
  /** Since the event loop last had a turn, and when the first of them came. */
  #leaseReads = 0;
  #leaseReadsSinceMs = 0;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.#position = new SharedPosition(runtime);
  }

  async read<T>(query: Query<T>, options: ReadOptions): Promise<T> {
    const { clock, config } = this.#runtime.context;
    const { reads } = this.#runtime.group;
    const budget = new Deadline(clock, options, config.proposeTimeoutMs, READ_OPTIONS);
    const consistency = checkConsistency(options);
    checkFunction('the query', query);
    if (consistency === 'lease') {
      if (!this.#isLeased(budget)) {
        await this.#confirmByLease(budget);
      }
    } else if (consistency === 'leader') {
      await this.#waitForOwnTerm(budget);
    } else if (consistency === 'linearizable' || this.#isTooOld(options.maxAgeMs)) {
      // Mostly a leader is asked, and confirmed at once. To be ready for a retry would cost as much as the read.
      let position: ReadPosition | null = null;
      try {
        position = isCoreLeader(this.#runtime) ? await reads.position('read-index', budget) : null;
      } catch (error) {
        if (!mayRetry(error)) {
          throw error;
        }
      }
      if (position === null) {
        await this.confirm(budget);
      } else if (!reads.hasApplied(position.readLogId.index)) {
        await reads.whenReadable(position.readLogId.index, budget);
      }
      this.#freshAsOfMs = Math.max(this.#freshAsOfMs, budget.startedMs);
    } else {
      const index = typeof consistency === 'object' ? indexOf(consistency.atLeast) : 0;
      await reads.whenReadable(index, budget);
    }
    // Looked at in the very step that reads: on the way here the next entries may have come from the disk.
    while (!reads.isConsistent) {
      await reads.whenReadable(0, budget);
    }
    return this.#run(query);
  }

  /** Resolves when everything that was committed at the time of the call is applied on this node. */
  confirm(budget: Deadline): Promise<LogId> {
    const runtime = this.#runtime;
    const { reads } = runtime.group;
    return retry({ runtime, budget, mayRetry }, async (askedMs) => {
      const readLogId = isCoreLeader(runtime)
        ? (await reads.position('read-index', budget)).readLogId
        : await this.#position.ask(budget);
      if (!reads.hasApplied(readLogId.index)) {
        await reads.whenReadable(readLogId.index, budget);
      }
      this.#freshAsOfMs = Math.max(this.#freshAsOfMs, askedMs);
      return readLogId;
    });
  }

  /** Did the lease hold when the call began, and is all applied that was committed then? */
  #isLeased({ startedMs }: Deadline): boolean {
    const { context, group } = this.#runtime;
    const { core, reads } = group;
    if (this.#leaseReads === 0) {
      this.#leaseReadsSinceMs = startedMs;
      context.timers.scheduleImmediate(() => {
        this.#leaseReads = 0;
      });
    }
    this.#leaseReads += 1;
    const hasTime = this.#leaseReads <= LEASE_READS_PER_TURN && startedMs - this.#leaseReadsSinceMs < LEASE_READS_MS;
    const mayHurry = context.config.leaseReads && hasTime;
    return mayHurry && startedMs < core.leaseUntilMs() && reads.hasApplied(core.commitIndex);
  }

  async #confirmByLease(budget: Deadline): Promise<void> {
    const { context, group } = this.#runtime;
    const { reads } = group;
    if (context.config.leaseReads && isCoreLeader(this.#runtime)) {
      try {
        const { readLogId, leaseUntilMs } = await reads.position('lease', budget);
        await reads.whenReadable(readLogId.index, budget);
        // At the moment of use, in the same turn as the query: the node may have slept since the lease was granted.
        if (leaseUntilMs !== null && context.clock.nowMs() < leaseUntilMs) {
          return;
        }
      } catch (error) {
        if (!ConsensusError.is(error) || (error.code !== 'LEASE_EXPIRED' && error.code !== 'NOT_LEADER')) {
          throw error;
        }
      }
    }
    await this.confirm(budget);
  }

  /** A new leader may not have applied yet what its predecessor acknowledged: its own first entry comes after that. */
  async #waitForOwnTerm(budget: Deadline): Promise<void> {
    const runtime = this.#runtime;
    const { blankIndex } = runtime.status;
    if (blankIndex === null || !isLiveLeader(runtime)) {
      throw notLeaderError(runtime);
    }
    await runtime.group.reads.whenReadable(blankIndex, budget.rest);
    if (!isLiveLeader(runtime)) {
      throw notLeaderError(runtime);
    }
  }

  #isTooOld(maxAgeMs: number | undefined): boolean {
    return maxAgeMs !== undefined && this.#runtime.context.clock.nowMs() - this.#freshAsOfMs > maxAgeMs;
  }

  #run<T>(query: Query<T>): T {
    const { stateMachine } = this.#runtime.context;
    this.#runtime.assertRunning();
    const result = stateMachine.read === undefined ? query(undefined) : stateMachine.read(query);
    if (result instanceof Promise) {
      // The promise is discarded, so a later rejection would end the process.
      result.catch(() => undefined);
      throw new TypeError('the query returned a promise: it must read the state synchronously, or later writes mix in');
    }
    return copyOfData(result);
  }
}

function mayRetry(error: unknown): boolean {
  return ConsensusError.is(error) && RETRIED.has(error.code);
}

function checkConsistency({ consistency = 'linearizable', maxAgeMs }: ReadOptions): ReadConsistency {
  if (maxAgeMs !== undefined) {
    if (consistency !== 'stale') {
      throw new TypeError("maxAgeMs goes with consistency 'stale' only");
    }
    if (typeof maxAgeMs !== 'number' || !(maxAgeMs >= 0)) {
      throw new RangeError(`maxAgeMs must be a number that is not negative, not ${describeValue(maxAgeMs)}`);
    }
  }
  if (LEVELS.includes(consistency)) {
    return consistency;
  }
  if (typeof consistency !== 'object' || consistency === null) {
    throw new TypeError(
      `there is no consistency ${describeValue(consistency)}; take ${LEVELS.join(', ')} or { atLeast }`,
    );
  }
  checkOptionNames('consistency', consistency, { atLeast: true });
  const { atLeast } = consistency;
  if (typeof atLeast === 'object') {
    checkLogId(atLeast);
  } else {
    checkIndex(atLeast);
  }
  return consistency;
}

function indexOf(position: LogId | LogIndex): LogIndex {
  return typeof position === 'object' ? position.index : position;
}
