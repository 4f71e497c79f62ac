/** The node under a database. */
import type {
  AddLearnerOptions,
  AddMemberOptions,
  CallOptions,
  ChangeMembershipOptions,
  NodeHealth,
  NodeId,
  RaftMetrics,
  ReadOptions,
  RemoveMemberOptions,
} from 'zlayer-consensus';
import { checkOptionNames, type OptionNames } from 'zlayer-consensus/internal';
import type { View } from '../database/view.ts';
import type { ApplyOutcome } from '../replica/replica.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import type { Call } from './thread-rpc.ts';
import { deserializeError, type SerializedError } from './thread-rpc.ts';

const READ_OPTIONS: OptionNames<ReadOptions> = {
  signal: 'signal?',
  timeoutMs: true,
  consistency: true,
  maxAgeMs: true,
};

/**
 * Health, metrics and members, as `ConsensusNode` has them; but it runs in another thread, so that the application may block
 * its own, and each call returns a promise.
 */
export class DatabaseNode {
  readonly #call: Call;
  readonly #state: SqliteStateMachine;
  /** Shared by the reads of one turn. It was not asked for yet, so it covers all that was acknowledged before them. */
  #nextReadIndex: Promise<void> | null = null;
  #closing: Promise<void> | null = null;

  /** Made by `openDatabase`. */
  constructor(call: Call, state: SqliteStateMachine) {
    this.#call = call;
    this.#state = state;
  }

  /** Calls `query` when the state of this node is as fresh as wanted. It must be synchronous. */
  async read<T>(query: (view: View) => T, options: ReadOptions = {}): Promise<T> {
    // The node would, but a stale read does not get there.
    checkOptionNames('read', options, READ_OPTIONS);
    const isStale = options.consistency === 'stale' && options.maxAgeMs === undefined;
    if (Object.entries(options).every(([name, value]) => name === 'consistency' && value === 'linearizable')) {
      this.#nextReadIndex ??= this.#requestReadIndex();
      await this.#nextReadIndex;
    } else if (!isStale) {
      await this.#change('waitUntilFresh', [], this.#withLogIndex(options));
    }
    const result = isStale ? query(this.#state.view) : this.#state.read(query);
    if (!(result instanceof Promise)) {
      return result;
    }
    // The promise is discarded, so a later rejection would end the process.
    result.catch(() => undefined);
    throw new TypeError('the query returned a promise: it must be synchronous, or later writes mix in');
  }

  async health(): Promise<NodeHealth> {
    // Casts, here and below: these are the results of `nodeHandlers`.
    return (await this.#call('health', [])) as NodeHealth;
  }

  async metrics(): Promise<RaftMetrics> {
    const metrics = (await this.#call('metrics', [])) as { readonly stopped: SerializedError | null };
    return { ...metrics, stopped: metrics.stopped && deserializeError(metrics.stopped) } as RaftMetrics;
  }

  addLearner(nodeId: NodeId, address: string, options?: AddLearnerOptions): Promise<void> {
    return this.#change('addLearner', [nodeId, address], options);
  }

  addVoter(nodeId: NodeId, address: string, options?: AddMemberOptions): Promise<void> {
    return this.#change('addVoter', [nodeId, address], options);
  }

  changeMembership(voterIds: readonly NodeId[], options?: ChangeMembershipOptions): Promise<void> {
    return this.#change('changeMembership', [voterIds], options);
  }

  removeMember(nodeId: NodeId, options?: RemoveMemberOptions): Promise<void> {
    return this.#change('removeMember', [nodeId], options);
  }

  transferLeadership(to: NodeId | null = null, options?: CallOptions): Promise<void> {
    return this.#change('transferLeadership', [to], options);
  }

  /** As `ConsensusNode.acceptLogLoss`. **This can lose acknowledged writes.** */
  acceptLogLoss(options?: CallOptions): Promise<void> {
    return this.#change('acceptLogLoss', [], options);
  }

  /** As `ConsensusNode.acceptClockJump`. */
  acceptClockJump(options?: CallOptions): Promise<void> {
    return this.#change('acceptClockJump', [], options);
  }

  /** For the database: appends a group of transactions to the log. */
  async propose(entry: Uint8Array): Promise<ApplyOutcome> {
    const sent = new Uint8Array(entry);
    return (await this.#call('propose', [sent], { transfer: [sent.buffer] })) as ApplyOutcome;
  }

  /** For the database. */
  shutdown(): Promise<void> {
    this.#closing ??= this.#change('shutdown', []);
    return this.#closing;
  }

  /** A number in `atLeast` is a `Database.position`. The node rejects invalid ones. */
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
    await this.#call(name, [...args, options], { signal });
  }
}
