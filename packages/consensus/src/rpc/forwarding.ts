/** Proposals and read positions across nodes: asked of the leader here, answered for others there. */

import type { ResultCodec } from '../apply/result-codec.ts';
import { isActivation } from '../apply/session-bytes.ts';
import { type DeadlineSignal, deadlineSignal } from '../base/deadline-signal.ts';
import {
  BusyError,
  ConsensusError,
  IndeterminateError,
  NotLeaderError,
  PayloadTooLargeError,
  ProtocolError,
  TimeoutError,
  UnreachableError,
} from '../base/errors.ts';
import { fromRemoteFailure, toRemoteFailure } from '../codec/remote-error.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import type { Calls, PendingOptions } from '../engine/calls.ts';
import type { Proposal, Proposals } from '../engine/proposals.ts';
import type { Reads } from '../engine/reads.ts';
import type { LeaderHint } from '../engine/rejection-error.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { PeerConnection, PeerRequest, PeerResponse, RemoteFailure } from '../ports/network.ts';
import type { Tracing } from '../ports/telemetry.ts';
import { RequestBatches } from './request-batches.ts';

/** Elections and transfers move the leader; a call that is sent on more often than this gives up. */
const MAX_HOPS = 4;

/** On behalf of another node's clients. */
type ClientRequest = Extract<PeerRequest, { type: 'propose' | 'place' | 'read-index' | 'call' }>;

/** Answers a `call`; throws what the caller is to be told. */
export type OnCall = (request: Extract<PeerRequest, { type: 'call' }>, signal: AbortSignal) => Promise<PeerResponse>;

type MakeRequest = (timeoutMs: number) => PeerRequest;

/** A call that is under way to a leader. */
interface Asking extends DeadlineSignal {
  leaderId: NodeId | null;
  /** Why it ended before its time, if another one leads. */
  replaced: IndeterminateError | null;
}

/** The leader's address, and when calls to it failed first and last, with no answer in between. */
interface Unreached {
  readonly addr: string;
  readonly firstMs: number;
  readonly lastMs: number;
}

export interface ForwarderParts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly responses: ResultCodec;
  readonly calls: Calls;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly config: Pick<ConsensusConfig, 'maxRequestBytes' | 'electionTimeoutMaxMs'>;
  readonly hint: () => LeaderHint;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  /** Does this node, as leader, send its log to that one, and not soon a snapshot? */
  readonly isFollowing: (peer: NodeId) => boolean;
  readonly onLeaderBusy: (error: BusyError) => void;
}

export class Forwarder {
  /** What the layers above do for those who use the cluster from elsewhere. */
  onCall: OnCall = () => Promise.reject(new ProtocolError('this node is an engine without clients: ask another one'));
  /** `null` unless somebody collects traces. */
  tracing: Tracing | null = null;
  readonly #parts: ForwarderParts;
  readonly #batches: RequestBatches;
  readonly #underWay = new Set<Asking>();
  /** The leader at the last look, and since when there is none. */
  #leaderId: NodeId | null = null;
  #leaderlessSinceMs: number | null = null;
  #unreached: Unreached | null = null;

  constructor(parts: ForwarderParts) {
    this.#parts = parts;
    this.#batches = new RequestBatches({ ...parts, ask: (makeRequest, options) => this.#ask(makeRequest, options) });
  }

  /** `null` unless calls to the present leader fail to get there. */
  get unreached(): Unreached | null {
    return this.#unreached;
  }

  /** Has the leader put a request into the log, whose response this node will have by itself: see `Proposals.forward`. */
  place(proposal: Proposal): void {
    this.#batches.add(proposal);
  }

  /** After every turn, in which a leader may have become known. */
  onTurn(): void {
    this.#batches.wake();
  }

  /** Proposes on the leader; the response comes back as the leader's state machine gave it. */
  async propose(payload: Uint8Array, options: PendingOptions): Promise<{ logId: LogId; response: unknown }> {
    // Only a `call` request has a field for the trace context.
    const call = this.tracing && { type: 'propose', trace: this.tracing.carrier() };
    const answer = await this.#ask(
      (timeoutMs) =>
        call === null ? { type: 'propose', payload, timeoutMs } : { type: 'call', call, payload, timeoutMs },
      options,
    );
    if (answer.type !== 'proposed' && answer.type !== 'answered') {
      throw new IndeterminateError(`the leader answered "${answer.type}" to a proposal`);
    }
    const { logId } = answer;
    const response = answer.type === 'proposed' ? answer.response : answer.payload;
    return { logId, response: this.#parts.responses.decode(logId, response) };
  }

  /** Only the leader of this node's current term is asked, and relies on that. */
  async readPosition(options: PendingOptions): Promise<LogId> {
    const answer = await this.#ask((timeoutMs) => ({ type: 'read-index', timeoutMs }), options);
    if (answer.type === 'read-index') {
      return answer.readLogId;
    }
    throw new NotLeaderError(this.#parts.hint().nodeId, null, null);
  }

  /**
   * Hands something on to the leader that may change the cluster or its state. The answer is that of the leader.
   * @throws NotLeaderError also when this node does not reach it: another one may
   */
  async relay(makeRequest: MakeRequest, options: PendingOptions): Promise<PeerResponse> {
    try {
      return await this.#ask(makeRequest, options);
    } catch (error) {
      const { nodeId, leaderNode } = this.#parts.hint();
      const isLeaderLost = ConsensusError.is(error) && error.code === 'UNREACHABLE';
      throw isLeaderLost && (error as UnreachableError).addr === leaderNode?.addr
        ? new NotLeaderError(nodeId, null, null)
        : error;
    }
  }

  /**
   * Every heartbeat interval. A process that led may stand still, with its connections open: what it has not answered an
   * interval after another one leads is given up. So is what was appended when there is no leader for two elections: this
   * node is cut off, and whoever waits may do better elsewhere.
   */
  look(): void {
    const { clock, config, proposals, hint } = this.#parts;
    const { leaderId } = hint();
    this.#leaderlessSinceMs = leaderId === null ? (this.#leaderlessSinceMs ?? clock.nowMs()) : null;
    if (clock.nowMs() - (this.#leaderlessSinceMs ?? clock.nowMs()) >= 2 * config.electionTimeoutMaxMs) {
      proposals.abandonAppended();
    }
    this.#batches.look();
    const isSettled = leaderId !== null && leaderId === this.#leaderId;
    this.#leaderId = leaderId;
    this.#unreached = isSettled ? this.#unreached : null;
    for (const asking of isSettled ? this.#underWay : []) {
      if (asking.leaderId !== null && asking.leaderId !== leaderId) {
        asking.replaced = new IndeterminateError(`node ${asking.leaderId} does not answer, and leads no more`);
        asking.abort(asking.replaced);
      }
    }
  }

  /** Answers another node. Never throws: failures are part of the answer. */
  async answer(from: NodeId, request: ClientRequest, signal: AbortSignal): Promise<PeerResponse> {
    const { proposals, reads, responses } = this.#parts;
    const options = { signal, timeoutMs: request.timeoutMs };
    try {
      if (request.type === 'read-index') {
        const { readLogId } = await reads.positionFor(from, options);
        return { type: 'read-index', readLogId };
      }
      if (request.type === 'call') {
        return await this.onCall(request, signal);
      }
      if (request.type === 'place') {
        const { payloads, timeoutMs } = request;
        return await this.#placeAll(from, payloads, { timeoutMs, deadlineMs: this.#parts.clock.nowMs() + timeoutMs });
      }
      this.#check(request.payload);
      return await proposals.add(request.payload, options, (logId, response) => ({
        type: 'proposed' as const,
        logId,
        response: responses.encode(logId, response),
      }));
    } catch (error) {
      return { type: 'failed', error: toRemoteFailure(error) };
    }
  }

  /** They go into the log together. */
  async #placeAll(from: NodeId, payloads: readonly Uint8Array[], options: PendingOptions): Promise<PeerResponse> {
    const { proposals, isFollowing, hint } = this.#parts;
    if (!isFollowing(from)) {
      const reason = 'its own state is too far behind to learn the responses: it has to ask for each';
      const refusal = toRemoteFailure(new UnreachableError(hint().leaderNode?.addr ?? 'the leader', reason));
      return { type: 'placed', places: payloads.map(() => refusal) };
    }
    const placements = await proposals.appendForPeer(payloads, options, (payload) => this.#check(payload));
    const [first] = placements;
    if (
      first !== undefined &&
      'error' in first &&
      first.error instanceof BusyError &&
      placements.every((each) => each === first)
    ) {
      throw first.error;
    }
    const places = placements.map((each) => ('error' in each ? toRemoteFailure(each.error) : each));
    // Then it holds for all of them.
    const notLeader = places.find((each) => 'code' in each && each.code === 'NOT_LEADER');
    return notLeader === undefined ? { type: 'placed', places } : { type: 'failed', error: notLeader as RemoteFailure };
  }

  /** @throws ProtocolError, PayloadTooLargeError for what no caller of another node may have sent */
  #check(payload: Uint8Array): void {
    const { maxRequestBytes } = this.#parts.config;
    if (isActivation(payload)) {
      throw new ProtocolError('a leader decides by itself which version of the requests holds');
    }
    if (payload.byteLength > maxRequestBytes) {
      throw new PayloadTooLargeError(payload.byteLength, maxRequestBytes);
    }
  }

  async #ask(makeRequest: MakeRequest, options: PendingOptions): Promise<PeerResponse> {
    options.signal?.throwIfAborted();
    const { clock, timers } = this.#parts;
    const deadlineMs = clock.nowMs() + options.timeoutMs;
    const asking: Asking = { ...deadlineSignal(timers, options), leaderId: null, replaced: null };
    const request = (): PeerRequest => makeRequest(Math.max(1, deadlineMs - clock.nowMs()));
    this.#underWay.add(asking);
    try {
      return await this.#follow(request, asking);
    } catch (error) {
      const { signal, replaced } = asking;
      if (!signal.aborted || replaced !== null) {
        throw error;
      }
      // The caller's reason may be any error: it says nothing about the request.
      const failure = error !== signal.reason && ConsensusError.is(error) ? error : null;
      if (failure !== null && failure.code !== 'UNREACHABLE') {
        throw failure;
      }
      throw this.#gaveUp(request().type, options, failure);
    } finally {
      this.#underWay.delete(asking);
      asking.release();
    }
  }

  /** Asks the leader, and whoever it names instead. */
  async #follow(request: () => PeerRequest, asking: Asking): Promise<PeerResponse> {
    const { signal } = asking;
    let refusal: ConsensusError | null = null;
    for (let hop = 0; hop < MAX_HOPS; hop += 1) {
      const { leaderId, leaderNode } = this.#parts.hint();
      const connection = leaderId === null ? null : this.#parts.connection(leaderId);
      if (connection === null || leaderId === null || leaderNode === null) {
        break;
      }
      const asked = request();
      const { type } = asked;
      if (signal.aborted) {
        throw new UnreachableError(leaderNode.addr, 'nobody waits for it any more');
      }
      asking.leaderId = leaderId;
      const answer = await connection.request(asked, { signal }).catch((error: unknown) => {
        if (ConsensusError.is(error) && error.code === 'UNREACHABLE' && leaderId === this.#leaderId) {
          const nowMs = this.#parts.clock.nowMs();
          this.#unreached = { addr: leaderNode.addr, firstMs: this.#unreached?.firstMs ?? nowMs, lastMs: nowMs };
        }
        throw ConsensusError.is(error) && error.code === 'INDETERMINATE' ? this.#lost(type, leaderId, error) : error;
      });
      this.#unreached = null;
      if (answer.type !== 'failed') {
        return answer;
      }
      refusal = fromRemoteFailure(answer.error, {
        nodeId: leaderId,
        peerAddr: leaderNode.addr,
        mayHaveAppended: isChange(type),
        isChange: isClusterChange(asked),
      });
      if (refusal instanceof BusyError) {
        this.#parts.onLeaderBusy(refusal);
      }
      if (refusal.code !== 'NOT_LEADER') {
        throw refusal;
      }
      // It will not change its mind; ask again only when another leader is known by now.
      if (this.#parts.hint().leaderId === leaderId) {
        break;
      }
    }
    const { nodeId, leaderId, leaderNode } = this.#parts.hint();
    throw refusal ?? new NotLeaderError(nodeId, leaderId, leaderNode);
  }

  /** The answer of a leader was lost. A read changes nothing, so that leaves nothing open. */
  #lost(type: PeerRequest['type'], asked: NodeId, error: ConsensusError): ConsensusError {
    const { leaderId, leaderNode } = this.#parts.hint();
    if (!isChange(type)) {
      return new UnreachableError(leaderNode?.addr ?? `node ${asked}`, 'its answer was lost', error);
    }
    if (leaderId === null || leaderId === asked) {
      return error;
    }
    const reason = `the answer of node ${asked}, which led, was lost`;
    return new IndeterminateError(reason, { leaderId, leaderNode, cause: error });
  }

  /** The caller left or the time is over. A proposal that was sent may be applied; a read changes nothing. */
  #gaveUp(
    type: PeerRequest['type'],
    { signal, timeoutMs }: PendingOptions,
    unreachable: ConsensusError | null,
  ): unknown {
    const isAborted = signal?.aborted === true;
    if (isChange(type) && unreachable === null) {
      const reason = isAborted ? 'the caller aborted' : `the leader did not answer within ${timeoutMs} ms`;
      const { leaderId, leaderNode } = this.#parts.hint();
      return new IndeterminateError(reason, { leaderId, leaderNode, cause: signal?.reason });
    }
    return isAborted ? signal.reason : new TimeoutError('asking the leader', timeoutMs);
  }
}

/** May it leave something behind although its answer is missing? */
function isChange(type: PeerRequest['type']): boolean {
  return type === 'propose' || type === 'place' || type === 'call';
}

/** Of the members, and not of the state. */
function isClusterChange(request: PeerRequest): boolean {
  // A cast: any value has fields by name, if it has fields.
  return request.type === 'call' && (request.call as { readonly type?: unknown } | null)?.type === 'change';
}
