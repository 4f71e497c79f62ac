/** The engine of one node: openraft's `Raft` handle, in camelCase and with deadlines. */

import { type CallOptions, Deadline, NO_OPTIONS, timeLimit } from '../base/deadline.ts';
import { LeaseExpiredError } from '../base/errors.ts';
import { checkFunction, checkOptions, type OptionRules, SIGNAL } from '../base/validation.ts';
import { initialize, isInitialized } from '../cluster/bootstrap.ts';
import { type AddLearnerOptions, Members, resolveInstanceIds, warnIfNoFaultTolerance } from '../cluster/members.ts';
import { checkChange, checkNodeInfo, checkNodeInfos, type NodeInfo } from '../cluster/node-info.ts';
import type { ConsensusConfig } from '../config.ts';
import { frozen } from '../core/frozen.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import type { MembershipChange, StoredMembership } from '../core/membership/membership.ts';
import type {
  AppendRequest,
  AppendResponse,
  HeartbeatRequest,
  HeartbeatResponse,
  Message,
  PreVoteRequest,
  PreVoteResponse,
  TimeoutNow,
  VoteRequest,
  VoteResponse,
} from '../core/message.ts';
import type { Status } from '../core/status.ts';
import { assertInCluster } from '../engine/group.ts';
import type { ResultMapper } from '../engine/proposals.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { InboundHandler, NetworkSettings } from '../ports/network.ts';
import type { SnapshotHeader, SnapshotReader } from '../ports/snapshot-store.ts';
import type { Observer } from '../ports/telemetry.ts';
import type { NodeEvent } from '../telemetry/events.ts';
import type { NodeHealth } from '../telemetry/health-reason.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { dataMetrics, type RaftDataMetrics, type RaftServerMetrics, serverMetrics } from './metrics-parts.ts';
import { MetricsWatch } from './metrics-watch.ts';
import {
  asWritten,
  CHANGE_OPTIONS,
  type ChangeMembershipOptions,
  type ClientWriteResponse,
  LINEARIZABLE_OPTIONS,
  type LinearizableOptions,
  POLICIES,
} from './raft-calls.ts';
import { type RaftOptions, startRuntime } from './raft-options.ts';
import { RpcCalls } from './rpc-calls.ts';
import { RuntimeSwitches } from './runtime-switches.ts';
import { Trigger } from './trigger.ts';
import { Wait } from './wait.ts';

/**
 * One node of a Raft cluster. All calls reject with `StoppedError` after `shutdown` and with `FatalError` after the node
 * stopped for good.
 *
 * Writes, reads and membership changes are for the leader; elsewhere they fail with `NotLeaderError`, which says who
 * leads. `ConsensusNode` forwards them.
 */
export class Raft<Request, Response> {
  readonly #runtime: Runtime;
  readonly #trigger: Trigger;
  readonly #switches: RuntimeSwitches;
  readonly #rpc: RpcCalls;
  readonly #members: Members;

  /**
   * Opens the stores and starts the node, as follower or learner. Resolves when everything that is known to be committed
   * is applied.
   * @throws ConfigError listing every problem
   * @throws CorruptionError, IdentityError, StorageError; what was opened is closed again
   */
  static async start<Request, Response>(options: RaftOptions<Request, Response>): Promise<Raft<Request, Response>> {
    return new Raft(await startRuntime(options));
  }

  /** @internal Use `Raft.start`. */
  constructor(runtime: Runtime) {
    this.#runtime = runtime;
    this.#trigger = new Trigger(runtime);
    this.#switches = new RuntimeSwitches(runtime);
    this.#rpc = new RpcCalls(runtime);
    this.#members = new Members(runtime);
  }

  /** @internal What `ConsensusNode` is built on. */
  get runtime(): Runtime {
    return this.#runtime;
  }

  get nodeId(): NodeId {
    return this.#runtime.context.nodeId;
  }

  get address(): string {
    return this.#runtime.context.address;
  }

  /** What this node offers to its peers; network adapters and `raftService` call it. */
  get inbound(): InboundHandler {
    return this.#runtime.inbound;
  }

  /** Keeps what is measured for the metrics of this node, and tells its own observer. */
  get observer(): Observer {
    return this.#runtime.context.observer;
  }

  /** What this node asks of its network; `raftService` compares its own limits with it. */
  get settings(): NetworkSettings {
    return this.#runtime.context.config;
  }

  /** Aborted when the node stops, for whatever reason: `raftService` then closes the connections of the peers. */
  get shutdownSignal(): AbortSignal {
    return this.#runtime.context.stopSignal;
  }

  /**
   * Replicates a request. Resolves when it is committed and applied here, with what the state machine returned.
   * @throws SerializationError, PayloadTooLargeError, NotLeaderError, BusyError, TimeoutError: it was not applied
   * @throws IndeterminateError: it was appended, and may be applied or not
   */
  clientWrite(request: Request, options: CallOptions = NO_OPTIONS): Promise<ClientWriteResponse<Response>> {
    const { group, context } = this.#runtime;
    try {
      // What the state machine of this node returned for a request is a Response.
      const answer = asWritten as ResultMapper<ClientWriteResponse<Response>>;
      return group.calls.rejectIfOverloaded() ?? this.write(context.codec.encodeRequest(request), options, answer);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * openraft's `client_write_ff`: as `clientWrite`, for callers that don't wait. Nothing happens when the promise is
   * ignored and rejects; with `clientWrite` that would end the process.
   */
  clientWriteFf(request: Request, options: CallOptions = NO_OPTIONS): Promise<ClientWriteResponse<Response>> {
    const answer = this.clientWrite(request, options);
    answer.catch(() => undefined);
    return answer;
  }

  /** @internal Replicates an encoded request, which must not change any more. Throws at once when the node stopped. */
  write<T>(payload: Uint8Array, options: CallOptions, answer: ResultMapper<T>): Promise<T> {
    const runtime = this.#runtime;
    runtime.assertRunning();
    assertInCluster(runtime.group);
    const pending = timeLimit(options, runtime.context.config.proposeTimeoutMs);
    return runtime.group.proposals.add(payload, pending, runtime.context.responses.copying(answer, payload));
  }

  /**
   * Makes reads of this node's state linearizable: resolves when everything that was committed at the time of the call
   * is applied here. Read before the next `await`: only so long is it certain that an asynchronous state machine has not
   * begun with later entries.
   * @throws QuorumNotEnoughError after about a heartbeat interval when too few voters confirm the leadership
   */
  async ensureLinearizable(options: LinearizableOptions = NO_OPTIONS): Promise<LogId> {
    const { context, group } = this.#runtime;
    const { reads } = group;
    const budget = this.#readBudget(options);
    const { readLogId, leaseUntilMs } = await reads.position(options.policy ?? 'read-index', budget.rest);
    await reads.whenReadable(readLogId.index, budget.rest);
    if (leaseUntilMs !== null && context.clock.nowMs() >= leaseUntilMs) {
      throw new LeaseExpiredError('the read lease expired before the read position was applied; retry');
    }
    return frozen(readLogId);
  }

  /**
   * The position that a read must wait for, and how far this node is; for reads on other nodes. Does not wait until it
   * is applied.
   */
  async getReadLogId(
    options: LinearizableOptions = NO_OPTIONS,
  ): Promise<{ readonly readLogId: LogId; readonly applied: LogId }> {
    const budget = this.#readBudget(options);
    const { readLogId } = await this.#runtime.group.reads.position(options.policy ?? 'read-index', budget.rest);
    return frozen({ readLogId, applied: this.#runtime.appliedLogId });
  }

  /**
   * Forms a cluster with these nodes as its first voters, this node among them. Call it on one of them only: each call
   * makes a cluster of its own. All of them must run: each is asked which store it has. Resolves when the membership is
   * durable here; a leader is elected after it.
   * @throws AlreadyInitializedError when this node belongs to a cluster; MembershipError for invalid nodes
   * @throws UnreachableError, PeerRefusedError when another node does not answer, or is not the one that is meant
   */
  async initialize(nodes: ReadonlyMap<NodeId, NodeInfo>, options: CallOptions = NO_OPTIONS): Promise<StoredMembership> {
    const budget = this.#budget(options);
    checkNodeInfos(nodes);
    return await initialize(this.#runtime, nodes, budget);
  }

  /** Has this node ever taken part in a cluster? */
  isInitialized(): boolean {
    return isInitialized(this.#runtime);
  }

  /**
   * Adds a learner, which must run: it is asked which store it has. A member that moved gets its new address. While another
   * change is under way, it waits for its turn. The node is a member as soon as the change is committed; `blocking` then
   * waits until it has caught up, with the progress visible in `metrics().replication`.
   * @throws UnreachableError, PeerRefusedError when the node does not answer, or is not the one that is meant
   * @throws TimeoutError when the wait took too long: the node is a learner and goes on catching up
   */
  async addLearner(
    nodeId: NodeId,
    node: NodeInfo,
    options: Omit<AddLearnerOptions, 'metadata'> = NO_OPTIONS,
  ): Promise<StoredMembership> {
    this.#runtime.assertRunning();
    checkNodeInfo(node);
    assertInCluster(this.#runtime.group);
    return await this.#members.addLearner(nodeId, node.addr, options, node.metadata);
  }

  /**
   * Changes the membership; ids alone replace all voters. Nodes that are added, or get another address, are asked which
   * store they have; one with another store than the member had is refused. Resolves when the final, uniform membership
   * is committed.
   * @throws MembershipError, ChangeInProgressError, NotLeaderError: nothing was appended. Also when the voters that answer
   *   would be no majority afterwards, unless `force` is given
   * @throws IndeterminateError: the change was appended, and may be committed or not
   */
  async changeMembership(
    change: MembershipChange<NodeInfo> | readonly NodeId[],
    options: ChangeMembershipOptions = NO_OPTIONS,
  ): Promise<StoredMembership> {
    const budget = this.#budget(options, CHANGE_OPTIONS);
    const wanted = isIds(change) ? ({ type: 'replace-all-voters', ids: change } as const) : change;
    checkChange(wanted);
    assertInCluster(this.#runtime.group);
    const named = await resolveInstanceIds(this.#runtime, wanted, budget);
    const stored = await this.#runtime.group.changes.changeMembership(named, options, budget.rest);
    warnIfNoFaultTolerance(this.#runtime);
    return stored;
  }

  /** The leader's id, as far as this node knows; `null` when it knows nobody. */
  currentLeader(): NodeId | null {
    const { stopped, status } = this.#runtime;
    return stopped === null ? status.leaderId : null;
  }

  /** What an operator makes the node do now. */
  trigger(): Trigger {
    return this.#trigger;
  }

  /** Switches for ticks, heartbeats and elections. */
  runtimeConfig(): RuntimeSwitches {
    return this.#switches;
  }

  /** The configuration in effect. */
  config(): ConsensusConfig {
    return this.#runtime.context.config;
  }

  /** The node at this moment, also after it stopped. */
  metrics(): RaftMetrics {
    return this.#runtime.metrics();
  }

  /** Should this node get traffic, and if not, why not? Costs next to nothing, and also answers when the node stopped. */
  health(): NodeHealth {
    return this.#runtime.context.health.read();
  }

  /** What the log and the state hold: openraft's part of the metrics. */
  dataMetrics(): RaftDataMetrics {
    return dataMetrics(this.metrics());
  }

  /** Role, term and members: the other part. */
  serverMetrics(): RaftServerMetrics {
    return serverMetrics(this.metrics());
  }

  /** The metrics now and whenever they may have changed: the latest only. Ends when the node stops. */
  watch(): AsyncIterableIterator<RaftMetrics> {
    return new MetricsWatch(this.#runtime);
  }

  /** What happens in the node from now on, in order. Ends after `stopped`. */
  events(): AsyncIterableIterator<NodeEvent> {
    return this.#runtime.context.events.iterate();
  }

  /** Conditions to wait for, each with this deadline. Default: `proposeTimeoutMs` of the configuration. */
  wait(timeoutMs?: number, options: Pick<CallOptions, 'signal'> = NO_OPTIONS): Wait {
    checkOptions('wait', options, { signal: SIGNAL });
    return new Wait(this.#runtime, timeLimit({ timeoutMs, ...options }, this.config().proposeTimeoutMs));
  }

  /** Runs `read` on what the core shows of itself. It may be kept: it never changes. */
  async withRaftState<T>(read: (status: Status) => T): Promise<T> {
    checkFunction('read', read);
    this.#runtime.assertRunning();
    return read(this.#runtime.status);
  }

  /** Opens the newest snapshot, `null` when there is none. The caller closes it. */
  async getSnapshot(): Promise<SnapshotReader | null> {
    this.#runtime.assertRunning();
    return await this.#runtime.context.snapshotStore.latest();
  }

  /**
   * Takes a whole snapshot of a leader, from a transport of one's own. `chunks` starts at the offset that this node asks
   * for: what arrived before an earlier stream broke is kept. Resolves with the answer for the leader, when the snapshot
   * is installed and durable.
   * @throws SnapshotError when the bytes are damaged; nothing is installed
   */
  async installFullSnapshot(
    from: NodeId,
    header: SnapshotHeader,
    chunks: (fromOffset: number) => AsyncIterable<Uint8Array>,
  ): Promise<Message> {
    return await this.#rpc.installSnapshot(from, header, chunks);
  }

  /** Entry points for transports of one's own. Call `inbound.admit` with the envelope first. */
  appendEntries(from: NodeId, request: AppendRequest): Promise<AppendResponse> {
    return this.#rpc.ask('append-request', from, request);
  }

  /** A candidate asks for a vote. */
  vote(from: NodeId, request: VoteRequest): Promise<VoteResponse> {
    return this.#rpc.ask('vote-request', from, request);
  }

  /** A follower asks whether it would win. */
  preVote(from: NodeId, request: PreVoteRequest): Promise<PreVoteResponse> {
    return this.#rpc.ask('pre-vote-request', from, request);
  }

  /** A leader says that it is alive. */
  heartbeat(from: NodeId, request: HeartbeatRequest): Promise<HeartbeatResponse> {
    return this.#rpc.ask('heartbeat-request', from, request);
  }

  /** A leader asks this node to take over. There is no answer but the election. */
  async timeoutNow(from: NodeId, message: TimeoutNow): Promise<void> {
    this.#rpc.tell(from, message);
  }

  /**
   * Ends all calls, closes network and stores. Does not hand leadership over: `ConsensusNode.shutdown` does. Safe to
   * call twice.
   */
  async shutdown(): Promise<void> {
    await this.#runtime.shutdown();
  }

  #readBudget(options: LinearizableOptions): Deadline {
    const budget = this.#budget(options, LINEARIZABLE_OPTIONS);
    const { policy = 'read-index' } = options;
    assertInCluster(this.#runtime.group);
    if (POLICIES.includes(policy)) {
      return budget;
    }
    throw new TypeError(`there is no policy '${String(policy)}'; take ${POLICIES.join(' or ')}`);
  }

  #budget(options: CallOptions, names?: OptionRules<CallOptions>): Deadline {
    this.#runtime.assertRunning();
    const { clock, config } = this.#runtime.context;
    return new Deadline(clock, options, config.proposeTimeoutMs, names);
  }
}

function isIds(change: MembershipChange<NodeInfo> | readonly NodeId[]): change is readonly NodeId[] {
  return Array.isArray(change);
}
