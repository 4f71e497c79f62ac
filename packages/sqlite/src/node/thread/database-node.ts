/** The application's handle to the Raft node of a database. */

import { types } from 'node:util';
import type {
  AddLearnerOptions,
  AddMemberOptions,
  CallOptions,
  ChangeMembershipOptions,
  Logger,
  NodeHealth,
  NodeId,
  RaftMetrics,
  ReadOptions,
  RemoveMemberOptions,
} from 'zlayer-consensus';
import { checkOptions, frozen, type OptionRules, SIGNAL } from 'zlayer-consensus/toolkit';
import { ContinuousBackup } from '../../backup/continuous-backup.ts';
import type { Leadership, LogRead, RemoteLogSource } from '../../backup/log-source.ts';
import type { BackupConfig } from '../../backup/options.ts';
import type { ApplyOutcome } from '../../replica/replica.ts';
import type { SqliteStateMachine } from '../../replica/state-machine/sqlite-state-machine.ts';
import type { View } from '../../sql/view.ts';
import type { Call } from './thread-rpc.ts';
import { deserializeError } from './thread-rpc.ts';

/** The result of `DatabaseNode.metrics`. */
export interface DatabaseMetrics extends RaftMetrics {
  /** How long a transaction of this node has held the write lease, in milliseconds; 0 if none holds it. */
  readonly writeLeaseHeldMs: number;
  /**
   * On the leader, how long ago the continuous backup last had every transaction, in milliseconds. 0 on other nodes, and
   * null without the option `backup`.
   */
  readonly backupLagMs: number | null;
}

/** Restores the result of a `metrics` handler. Without `frozen`, `JSON.stringify` would print its cloned maps as `{}`. */
export function deserializeMetrics(sent: unknown): RaftMetrics {
  const metrics = Object(sent);
  return frozen({ ...metrics, stopped: metrics.stopped && deserializeError(metrics.stopped) });
}

/** The part of the state that reads need. */
export type ReadableState = Pick<SqliteStateMachine, 'view' | 'read' | 'indexOf'>;

const READ_OPTIONS: OptionRules<ReadOptions> = {
  signal: SIGNAL,
  timeoutMs: true,
  consistency: true,
  maxAgeMs: true,
};

/**
 * The health, metrics and membership methods of `ConsensusNode`, with the same parameters and errors. The node normally
 * runs in a worker thread, so that a blocked application does not cause elections. Every method therefore returns a
 * promise.
 */
export class DatabaseNode {
  readonly #call: Call;
  readonly #state: ReadableState;
  /**
   * Shared by the reads of one tick. It has not been sent yet, so it covers all writes acknowledged before those reads.
   */
  #nextReadIndex: Promise<void> | null = null;
  #closing: Promise<void> | null = null;
  #finishBackup: (() => Promise<void>) | null = null;

  /** Internal: use `openDatabase`. */
  constructor(call: Call, state: ReadableState) {
    this.#call = call;
    this.#state = state;
  }

  /**
   * Calls the synchronous function `query` once the local state meets the requested consistency. See `Database.read`.
   */
  async read<T>(query: (view: View) => T, options: ReadOptions = {}): Promise<T> {
    // The node validates options too, but a stale read never reaches it.
    checkOptions('read', options, READ_OPTIONS);
    const isStale = options.consistency === 'stale' && options.maxAgeMs === undefined;
    if (Object.entries(options).every(([name, value]) => name === 'consistency' && value === 'linearizable')) {
      this.#nextReadIndex ??= this.#requestReadIndex();
      await this.#nextReadIndex;
    } else if (!isStale) {
      await this.#change('waitUntilFresh', [], this.#withLogIndex(options));
    }
    const result = isStale ? query(this.#state.view) : this.#state.read(query);
    if (!types.isPromise(result)) {
      return result;
    }
    // The promise is discarded, so a later rejection would end the process.
    result.catch(() => undefined);
    throw new TypeError('the query returned a promise: it must be synchronous to read a consistent state');
  }

  /** Reports whether the node is ready, and the reasons if it is not. */
  async health(): Promise<NodeHealth> {
    // Safe, here and below: the casts match the results of `nodeHandlers`.
    return (await this.#call('health', [])) as NodeHealth;
  }

  /** Returns the node's current Raft metrics. */
  async metrics(): Promise<DatabaseMetrics> {
    return deserializeMetrics(await this.#call('metrics', [])) as DatabaseMetrics;
  }

  /** Adds a non-voting member. See `ConsensusNode.addLearner`. */
  addLearner(nodeId: NodeId, address: string, options?: AddLearnerOptions): Promise<void> {
    return this.#change('addLearner', [nodeId, address], options);
  }

  /** Adds a voting member. See `ConsensusNode.addVoter`. */
  addVoter(nodeId: NodeId, address: string, options?: AddMemberOptions): Promise<void> {
    return this.#change('addVoter', [nodeId, address], options);
  }

  /** Replaces the set of voters. See `ConsensusNode.changeMembership`. */
  changeMembership(voterIds: readonly NodeId[], options?: ChangeMembershipOptions): Promise<void> {
    return this.#change('changeMembership', [voterIds], options);
  }

  /** Removes a voter or learner. See `ConsensusNode.removeMember`. */
  removeMember(nodeId: NodeId, options?: RemoveMemberOptions): Promise<void> {
    return this.#change('removeMember', [nodeId], options);
  }

  /** Transfers leadership to another voter. See `ConsensusNode.transferLeadership`. */
  transferLeadership(to: NodeId | null = null, options?: CallOptions): Promise<void> {
    return this.#change('transferLeadership', [to], options);
  }

  /** See `ConsensusNode.acceptLogLoss`. **This can lose acknowledged writes.** */
  acceptLogLoss(options?: CallOptions): Promise<void> {
    return this.#change('acceptLogLoss', [], options);
  }

  /** See `ConsensusNode.acceptClockJump`. */
  acceptClockJump(options?: CallOptions): Promise<void> {
    return this.#change('acceptClockJump', [], options);
  }

  /** Internal: lets the node become ready. */
  async markOpen(): Promise<void> {
    await this.#call('markOpen', []);
  }

  /** Internal: appends a batch of transactions to the log. */
  async propose(entry: Uint8Array): Promise<ApplyOutcome> {
    const sent = new Uint8Array(entry);
    return (await this.#call('propose', [sent], { transfer: [sent.buffer] })) as ApplyOutcome;
  }

  /** Internal: starts or stops renewing the write lease. */
  renewLease(renewal: Uint8Array | null, limitMs: number): void {
    // The call fails only if the node has stopped, which the transaction reports.
    this.#call('renewLease', [renewal, limitMs]).catch(() => undefined);
  }

  /** Internal: starts the continuous backup. A shutdown waits for it for up to `finishTimeoutMs`. */
  startBackup(state: SqliteStateMachine, config: BackupConfig, logger: Logger, finishTimeoutMs: number): void {
    const log: RemoteLogSource = {
      report: async (status) => (await this.#call('reportBackup', [status])) as Leadership | null,
      read: async (from, until) => (await this.#call('readForBackup', [from, until])) as LogRead,
      clockOffsetMs: async () => (await this.#call('clockOffsetForBackup', [])) as number | null,
      waitUntilFresh: () => this.#change('waitUntilFresh', []),
    };
    const backup = new ContinuousBackup({ config, log, state, logger });
    this.#finishBackup = () => backup.finish(finishTimeoutMs);
  }

  /** Internal: use `Database.close`. */
  shutdown(): Promise<void> {
    const stop = (): Promise<void> => this.#change('shutdown', []);
    this.#closing ??= this.#finishBackup?.().then(stop) ?? stop();
    return this.#closing;
  }

  /** Converts `atLeast` from a `Database.position` to a log index. Invalid values are left for the node to reject. */
  #withLogIndex(options: ReadOptions): ReadOptions {
    const atLeast: unknown = Object(options.consistency).atLeast;
    const isPosition = typeof atLeast === 'number' && Number.isSafeInteger(atLeast) && atLeast > 0;
    return isPosition ? { ...options, consistency: { atLeast: this.#state.indexOf(atLeast) } } : options;
  }

  async #requestReadIndex(): Promise<void> {
    await Promise.resolve();
    this.#nextReadIndex = null;
    await this.#change('waitUntilFresh', []);
  }

  async #change(name: string, args: readonly unknown[], { signal, ...options }: CallOptions = {}): Promise<void> {
    await this.#call(name, [...args, options], { signal, isWrite: name !== 'waitUntilFresh' && name !== 'shutdown' });
  }
}
