/** A node of a cluster, as an application uses it. */

import {
  type AppliedRequest,
  type AppliedRequests,
  appliedRequests,
  type ChangesOptions,
  logOf,
} from '../apply/change-feed.ts';
import { CALL_OPTIONS, type CallOptions, Deadline, NO_OPTIONS } from '../base/deadline.ts';
import { NotLeaderError, ProtocolError, StoppedError } from '../base/errors.ts';
import { checkFunction, checkNodeId, type OptionRules } from '../base/validation.ts';
import type { Session, SessionOptions } from '../client/session.ts';
import { type BootstrapIfNeededOptions, bootstrapIfNeeded } from '../cluster/auto-bootstrap.ts';
import { bootstrap } from '../cluster/bootstrap.ts';
import { prepareShutdown } from '../cluster/graceful-shutdown.ts';
import type { AddLearnerOptions, AddMemberOptions, RemoveMemberOptions } from '../cluster/members.ts';
import { checkNodeInfo } from '../cluster/node-info.ts';
import { canStop } from '../cluster/policies.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import { type JsonValue, learnerIds } from '../core/membership/membership.ts';
import { assertInCluster } from '../engine/group.ts';
import type { ResultMapper } from '../engine/proposals.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { DeepReadonly } from '../ports/apply-function.ts';
import { isLiveLeader, type LeaderInfo, leaderInfo } from '../rpc/leadership.ts';
import { type ProposeOptions, Proposer } from '../rpc/proposer.ts';
import { Reader, type ReadOptions } from '../rpc/reader.ts';
import { type CallHandler, NodeService, type OnCallOptions } from '../rpc/service.ts';
import type { NodeEvent } from '../telemetry/events.ts';
import type { NodeHealth } from '../telemetry/health-reason.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import type { Raft } from './raft.ts';
import { asWritten, type ChangeMembershipOptions, type ClientWriteResponse } from './raft-calls.ts';
import type { Wait } from './wait.ts';

export interface BootstrapOptions extends CallOptions {
  /** The application's own data about this node, kept in the membership: JSON of at most 64 KiB. Default `null`. */
  readonly metadata?: JsonValue | undefined;
}

const BOOTSTRAP_OPTIONS: OptionRules<BootstrapOptions> = { ...CALL_OPTIONS, metadata: true };

/** Must be synchronous, as what `read` is given. */
export type QueryFunction<View, Question> = (view: DeepReadonly<View>, question: Question) => unknown;
type AnyQueryFunction = QueryFunction<unknown, unknown>;

/** What a state machine of this cluster returned for a request is a Response. */
const asResponse: ResultMapper<unknown> = (_logId, response) => response;

/**
 * One node of a cluster. Made by `startNode` or `ConsensusNodeBuilder`.
 *
 * Any node takes all calls, also those that only a leader can answer: it asks the leader then. After `shutdown` all calls reject with `StoppedError`, after a fatal failure with `FatalError`.
 *
 * ```ts
 * await node.bootstrapIfNeeded({ peers: ['a:9000', 'b:9000', 'c:9000'] });
 * const response = await node.propose({ type: 'set', key: 'a', value: 1 });
 * const value = await node.read((state) => state.get('a'));
 * ```
 */
export class ConsensusNode<Request, Response, out View = unknown> {
  /** The engine, for what this surface does not offer, and for `raftService`. */
  readonly raft: Raft<Request, Response>;
  readonly #runtime: Runtime;
  readonly #proposer: Proposer;
  readonly #reader: Reader;
  readonly #log: AppliedRequests;
  readonly #service: NodeService;
  #answer: AnyQueryFunction | null = null;
  #closing: Promise<void> | null = null;

  /**
   * Around an engine that was started with `Raft.start`; `ConsensusNodeBuilder` does both. `View` is what `read` gets from
   * the state machine: `new ConsensusNode<Request, Response, State>(raft)`.
   */
  constructor(raft: Raft<Request, Response>) {
    const { runtime } = raft;
    this.raft = raft;
    this.#runtime = runtime;
    this.#proposer = new Proposer(runtime);
    this.#reader = new Reader(runtime);
    this.#log = logOf(runtime);
    this.#service = new NodeService({
      raft,
      log: this.#log,
      query: (query, options) => this.query(query, options),
      assertAvailable: () => this.#assertMember(),
    });
    runtime.server.serve(this.#service);
  }

  get nodeId(): NodeId {
    return this.#runtime.context.nodeId;
  }

  get address(): string {
    return this.#runtime.context.address;
  }

  /**
   * Aborts when the node has stopped. The reason is a `StoppedError` after `shutdown`, and a `FatalError` after a
   * failure. Use it to end work that depends on the node.
   */
  get signal(): AbortSignal {
    return this.raft.shutdownSignal;
  }

  /**
   * Replicates a request, through the leader wherever it is. Resolves with what the state machine returned when the
   * request is committed and applied, also on this node: any read here sees it from then on.
   *
   * While there is no leader it is asked again until the deadline, as long as the request was certainly not appended.
   * @throws SerializationError, PayloadTooLargeError, BusyError, NotLeaderError, TimeoutError: it was not applied
   * @throws IndeterminateError: it may be applied or not; retry only what is idempotent
   */
  propose(request: Request, options: ProposeOptions = NO_OPTIONS): Promise<Response> {
    return this.#write(request, options, asResponse as ResultMapper<Response>);
  }

  /** As `propose`, and tells the position of the request, for reads on other nodes with `{ atLeast: logId }`. */
  clientWrite(request: Request, options: ProposeOptions = NO_OPTIONS): Promise<ClientWriteResponse<Response>> {
    return this.#write(request, options, asWritten as ResultMapper<ClientWriteResponse<Response>>);
  }

  #write<T>(request: Request, options: ProposeOptions, answer: ResultMapper<T>): Promise<T> {
    const { group, context } = this.#runtime;
    try {
      this.#assertMember();
      return (
        group.calls.rejectIfOverloaded() ??
        this.#proposer.propose(context.codec.encodeRequest(request), options, answer)
      );
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * For requests that must be applied once, although leaders and connections are lost: `session.propose(request)` goes on
   * where `propose` fails with `INDETERMINATE`. Use one for many requests.
   * @throws TypeError when the state machine of this node survives restarts, but stores no `records`
   */
  session(options: SessionOptions = {}): Session<Request, Response, ProposeOptions> {
    return this.#proposer.openSession(options, () => this.#assertMember());
  }

  /**
   * Resolves when everything that was committed at the time of the call is applied on this node, with that position.
   * Works on every node; asks again until the deadline while there is no leader or no quorum.
   */
  async ensureLinearizable(options: CallOptions = NO_OPTIONS): Promise<LogId> {
    this.#assertMember();
    return { ...(await this.#reader.confirm(this.#budget(options))) };
  }

  /**
   * Runs `query` on this node's state once it is as fresh as `consistency` asks for; see `ReadConsistency`. The query gets
   * what the state machine shows: a `MemStateMachine` its state, an `LmdbStateMachine` a read transaction. It must be
   * synchronous: it sees one moment of the state. Plain data that it returns comes as a copy; instances of classes
   * don't, so return nothing of the state that is one.
   * @throws TypeError if the query tries to change a state in memory; not checked when `NODE_ENV` is `production`
   * @typeParam Shown - Do not specify it. It exists so that a node stays assignable to a node type with a wider `View`.
   */
  read<T, Shown extends View = View>(
    query: (view: DeepReadonly<Shown>) => T,
    options: ReadOptions = NO_OPTIONS,
  ): Promise<T> {
    try {
      this.#assertMember();
      // What the state machine of this node shows is a View.
      return this.#reader.read(query as (view: unknown) => T, options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * The requests that this node applies, each once and in order, whatever the state machine. A reader that was away
   * goes on behind the last position that it saw, on any node. They are read from the log: a slow reader costs nothing,
   * until the log is cut ahead of it. Ends with the signal.
   * @throws CompactedError here or later, when the next one is no longer in the log
   * @throws StoppedError, FatalError when the node stops
   */
  changes(options: ChangesOptions = NO_OPTIONS): AsyncIterableIterator<AppliedRequest<Request>> {
    this.#assertMember();
    const { context } = this.#runtime;
    return appliedRequests(options, {
      read: (from) => this.#log.read(from, { signal: options.signal, timeoutMs: Number.MAX_SAFE_INTEGER }),
      // What was proposed is a Request.
      decode: (payload) => context.codec.decode(payload) as Request,
      now: () => this.#runtime.appliedLogId.index + 1,
    });
  }

  /**
   * Says how questions are answered: those of clients, which can't run a function on the state, and those of `query` here.
   * The same on all nodes. Both question and answer travel as requests and responses do.
   *
   * ```ts
   * node.onQuery((state, key: string) => state.get(key));
   * const value = await node.query('a');
   * ```
   */
  onQuery<Question, Shown extends View = View>(answer: QueryFunction<Shown, Question>): void {
    checkFunction('what answers queries', answer);
    // What the state machine of this node shows is a View, and what its clients ask is for the application to know.
    this.#answer = answer as AnyQueryFunction;
  }

  /** What the application does for `ask` of clients and nodes, on whichever node is asked. The same on all nodes. */
  onCall<Question>(answer: CallHandler<Question>, options?: OnCallOptions): void {
    // What clients ask is for the application to know.
    this.#service.onCall(answer as CallHandler<unknown>, options);
  }

  /** Has the leader's application answer, without an entry: see `onCall`. It must do no harm to be asked twice. */
  async call<Answer = unknown>(question: unknown, options: CallOptions = NO_OPTIONS): Promise<Answer> {
    this.#assertMember();
    // What the application answers to this question is an Answer.
    return (await this.#service.call(question, this.#budget(options))) as Answer;
  }

  /**
   * Has a question answered as `onQuery` says, from this node's state once it is as fresh as `consistency` asks for.
   * @throws ProtocolError when nothing was said
   */
  async query<Answer = unknown>(question: unknown, options: ReadOptions = NO_OPTIONS): Promise<Answer> {
    const answer = this.#answer;
    if (answer === null) {
      throw new ProtocolError('this node answers no queries: call onQuery on all nodes when they start');
    }
    // What the application answers to this question is an Answer.
    return await this.read((view) => answer(view, question) as Answer, options);
  }

  /**
   * Does this node lead, and has it heard from a quorum within an election timeout? Good enough for work that should be
   * done by one node; for what must be done by one node only, propose it.
   */
  isLeader(): boolean {
    return this.#closing === null && isLiveLeader(this.#runtime);
  }

  /** The leader's id, as far as this node knows. */
  leaderId(): NodeId | null {
    return this.raft.currentLeader();
  }

  /** The leader's id and address; `null` when that is not known. */
  leader(): LeaderInfo | null {
    return leaderInfo(this.#runtime);
  }

  /** The voters that are decided: while a change is under way, those before it. */
  voterIds(): readonly NodeId[] {
    return this.metrics().committedMembership.membership.configs.at(-1) ?? [];
  }

  /** How many voters are decided. */
  voterCount(): number {
    return this.voterIds().length;
  }

  /** The members that get everything and vote on nothing. */
  learnerIds(): readonly NodeId[] {
    return learnerIds(this.metrics().committedMembership.membership);
  }

  /** Voters and learners. */
  allMemberIds(): readonly NodeId[] {
    return [...this.metrics().committedMembership.membership.nodes.keys()].sort((a, b) => a - b);
  }

  /**
   * Forms a new cluster of this node alone, by hand: nobody is asked whether there is one, so a program must not do this at
   * its start; `bootstrapIfNeeded` is for that. Resolves when the node leads and takes writes; others are added to it. After a
   * `TimeoutError` it may be called again, and goes on.
   * @throws AlreadyInitializedError when this node is part of a cluster
   * @throws IdentityError when a member of a cluster has called this node, but with another store: its data was lost
   */
  async bootstrap(options: BootstrapOptions = NO_OPTIONS): Promise<void> {
    const budget = this.#budget(options, BOOTSTRAP_OPTIONS);
    const own = { addr: this.address, metadata: options.metadata };
    checkNodeInfo(own);
    await bootstrap(this.#runtime, own, budget);
  }

  /**
   * Forms the cluster together with its other first voters. The same call belongs into the program of every node, at every
   * start: nodes may start in any order. When all `peers` have answered, have the same list and know no cluster, the one
   * with the lowest id forms it with all of them as voters.
   *
   * Resolves when the cluster takes writes, with `true` on the node that formed it; at once with `false` on a member. Until
   * then it waits, and says for whom: in the log, and as event `waiting`.
   * @throws ConfigError when `peers` can't be right
   * @throws IdentityError when the cluster knows this node, but with another store: its data was lost
   * @throws TimeoutError saying what it waits for, if `timeoutMs` is given
   */
  async bootstrapIfNeeded(options: BootstrapIfNeededOptions): Promise<boolean> {
    this.#assertOpen();
    return await bootstrapIfNeeded(this.#runtime, options ?? {});
  }

  /** Is this node part of a cluster? */
  isInitialized(): boolean {
    return this.raft.isInitialized();
  }

  /**
   * Adds a node that gets everything and votes on nothing. First asks who answers at the address: an unreachable node,
   * another node, one of another cluster or one that lost its store is refused before anything is written. A member that
   * moved gets its new address. While another change is under way, it waits for its turn.
   * @throws UnreachableError, PeerRefusedError, NotLeaderError: nothing was changed
   * @throws TimeoutError: when it says so, the node is a learner and goes on catching up
   */
  async addLearner(nodeId: NodeId, address: string, options: AddLearnerOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('addLearner', { id: nodeId, address }, options);
  }

  /**
   * Adds a learner, waits until it has caught up, and gives it a vote. When the time is over before it has caught up it
   * stays a learner, and the error says so.
   */
  async addVoter(nodeId: NodeId, address: string, options: AddMemberOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('addVoter', { id: nodeId, address }, options);
  }

  /**
   * Makes exactly these members voters. The others that voted are removed, or with `retain` stay as learners.
   * @throws MembershipError when the voters that answer would be no majority afterwards, unless `force` is given
   */
  async changeMembership(voterIds: readonly NodeId[], options: ChangeMembershipOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('changeMembership', { ids: voterIds }, options);
  }

  /**
   * Removes a member, voter or learner; also this node itself, which then hands over its leadership.
   * @throws MembershipError for the last voter and for a node that is no member; also when the voters that answer would be
   *   no majority afterwards, unless `force` is given
   */
  async removeMember(nodeId: NodeId, options: RemoveMemberOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('removeMember', { id: nodeId }, options);
  }

  /** Hands leadership to `to`, or to the voter that is furthest. Resolves when it leads. */
  async transferLeadership(to: NodeId | null = null, options: CallOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('transferLeadership', { id: to ?? undefined }, options);
  }

  /**
   * Lets this node vote normally although it may have lost entries that it acknowledged (health code `LOG_INCOMPLETE`).
   * **This can lose acknowledged writes.** Use it only when no leader can be elected because a voter is permanently lost,
   * or if this is the only voter; in all other cases the node recovers by itself. Resolves when the vote counts again.
   * @throws ProtocolError if this node has lost no entries, or follows a leader
   */
  async acceptLogLoss(options: CallOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('acceptLogLoss', {}, options);
  }

  /**
   * Lets `timeMs` follow wall clocks that have jumped (health code `CLOCK_SKEW`). Check the clocks first: `timeMs` never
   * decreases, so a jump forward cannot be undone. Can be called on any member; resolves when the leader has accepted.
   * @throws ProtocolError if the leader is not holding back a jump
   * @throws NotLeaderError if there is no leader within `timeoutMs`
   */
  async acceptClockJump(options: CallOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('acceptClockJump', {}, options);
  }

  /**
   * Would writes go on at once if this member were stopped now? For restarts of one node after the other: ask the leader
   * before each, and stop a node only on `true`.
   * @throws NotLeaderError elsewhere: known only to the leader who answers
   */
  canStop(nodeId: NodeId): boolean {
    this.#assertMember();
    checkNodeId(nodeId);
    const view = this.#runtime.coordinator.view();
    if (view === null) {
      const { leaderId, leaderNode } = this.#runtime.leaderHint();
      throw new NotLeaderError(this.nodeId, leaderId, leaderNode);
    }
    return canStop(view, nodeId);
  }

  /**
   * Prepares a stop without a pause for anybody: this node is not ready any more, hands over its leadership, and waits
   * until its leader says that the others can do without it. Then shut it down. The leader says so to no more nodes at a
   * time than the cluster can do without, so that all may be told to restart at once.
   *
   * When it fails, the node goes on as before.
   * @throws TimeoutError when the others were not well in time; give more with `timeoutMs`
   * @throws MembershipError on the only voter
   */
  async drain(options: CallOptions = NO_OPTIONS): Promise<void> {
    await this.#service.admin('drain', {}, options);
  }

  /**
   * The version of the requests that this node applies next; see `versions` of the state machine. Requests that only a newer
   * one knows may be proposed from then on.
   */
  requestVersion(): number {
    return this.#runtime.context.stateMachine.version;
  }

  /** The node at this moment, also after it stopped. */
  metrics(): RaftMetrics {
    return this.raft.metrics();
  }

  /**
   * Should this node get traffic? Each reason against it has a code and says what to do; docs/operations/monitoring.md lists them.
   * Costs next to nothing, never throws, and also answers when the node stopped.
   */
  health(): NodeHealth {
    return this.raft.health();
  }

  /** What happens in the node from now on, in order. Ends after `stopped`. */
  events(): AsyncIterableIterator<NodeEvent> {
    return this.raft.events();
  }

  /** Conditions to wait for, each with this deadline. Default: `proposeTimeoutMs` of the configuration. */
  wait(timeoutMs?: number, options: Pick<CallOptions, 'signal'> = NO_OPTIONS): Wait {
    return this.raft.wait(timeoutMs, options);
  }

  /**
   * Takes no more calls, hands over its leadership if it leads (for at most an election timeout), ends what is under way
   * and closes network and stores. Safe to call twice.
   */
  shutdown(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** `await using node = ...` shuts it down. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.shutdown();
  }

  async #close(): Promise<void> {
    try {
      await prepareShutdown(this.#runtime, this.#proposer);
    } finally {
      await this.raft.shutdown();
    }
  }

  #assertOpen(): void {
    this.#runtime.assertRunning();
    if (this.#closing !== null) {
      throw new StoppedError(this.nodeId);
    }
  }

  /** A node of no cluster has no data, and nobody to ask. */
  #assertMember(): void {
    this.#assertOpen();
    assertInCluster(this.#runtime.group);
  }

  #budget(options: CallOptions, names?: OptionRules<CallOptions>): Deadline {
    this.#assertOpen();
    const { clock, config } = this.#runtime.context;
    return new Deadline(clock, options, config.proposeTimeoutMs, names);
  }
}
