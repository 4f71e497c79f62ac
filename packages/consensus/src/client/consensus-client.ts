/** The client for processes that are not members of the cluster. */

import { type AppliedRequest, appliedRequests, type ChangesOptions } from '../apply/change-feed.ts';
import { CALL_OPTIONS, type CallOptions, NO_OPTIONS, pendingOptions } from '../base/call-options.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { AddLearnerOptions, AddMemberOptions, RemoveMemberOptions } from '../cluster/members.ts';
import { encodeForSession } from '../codec/session-bytes.ts';
import type { NodeId } from '../core/ids.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { ChangeMembershipOptions } from '../node/raft-calls.ts';
import type { Tracing } from '../ports/telemetry.ts';
import {
  ADMIN_OPTIONS,
  type AdminMethod,
  type AdminOptions,
  adminRequest,
  type Reply,
  type RequestOf,
} from '../rpc/methods.ts';
import type { ReadOptions } from '../rpc/reader.ts';
import type { ClusterStatus } from '../telemetry/cluster-status.ts';
import { askNow, askPiece } from './changes.ts';
import { type ClientOptions, type ClientParts, resolveClientOptions } from './options.ts';
import { Asker, closedError, type Freshness } from './retrying-client.ts';
import {
  DEFAULT_SESSION_TTL_MS,
  SESSION_OPTIONS,
  Session,
  type SessionAnswer,
  type SessionOptions,
} from './session.ts';

/** The options of `ask`. */
export interface ClientCallOptions extends CallOptions {
  /** `host:port` of the node that is to answer. Default: any, the leader if possible. */
  readonly address?: string | undefined;
  /**
   * Set it if the handler waits for news, and returns an empty answer before its `timeoutMs` ends. After a failure the
   * handler then gets at most 1000 ms, so that `freshness()` shows the recovery soon. Default `false`.
   */
  readonly isLongPoll?: boolean | undefined;
}

const ASK_OPTIONS: OptionNames<ClientCallOptions> = { ...CALL_OPTIONS, address: 'text?', isLongPoll: 'flag?' };
const QUERY_OPTIONS: OptionNames<ReadOptions> = { ...CALL_OPTIONS, consistency: true, maxAgeMs: true };

/**
 * Uses a cluster from outside. Its methods match those of a node. Calls go to the leader, and fail over to other nodes
 * until they are answered or time out.
 *
 * ```ts
 * const client = new ConsensusClient<Put, number>({ endpoints: ['10.0.0.1:9000', '10.0.0.2:9000'], authToken });
 * await client.propose({ type: 'set', key: 'a', value: 1 });
 * const value = await client.query('a');
 * await client.close();
 * ```
 *
 * It connects with the first call. An open connection keeps the process alive: close the client when it is done.
 */
export class ConsensusClient<Request = unknown, Response = unknown> {
  /** `null` unless `traceRequests` was given this client. */
  tracing: Tracing | null = null;
  /** The configured cluster name. */
  readonly clusterName: string;
  readonly #parts: ClientParts;
  readonly #asker: Asker;
  /** The session that `propose` uses. */
  readonly #session: Session<Request, Response, CallOptions>;
  #isClosed = false;

  /** @throws TypeError, ConfigError for options that are wrong */
  constructor(options: ClientOptions<Request, Response>) {
    this.#parts = resolveClientOptions(options);
    this.clusterName = this.#parts.clusterName;
    this.#asker = new Asker(this.#parts);
    this.#session = this.session();
  }

  /**
   * Applies a request once, however often it must be sent, and resolves with the state machine's response.
   * @throws IndeterminateError at the deadline, if the outcome is unknown
   * @throws the other errors of `ConsensusNode.propose`
   */
  propose(request: Request, options?: CallOptions): Promise<Response> {
    return this.#session.propose(request, options);
  }

  /** Creates a session separate from the one that `propose` uses. */
  session(options: SessionOptions = {}): Session<Request, Response, CallOptions> {
    checkOptionNames('a session', options, SESSION_OPTIONS);
    const { clock, timers, codec, timeoutMs } = this.#parts;
    return new Session({
      clock,
      timers,
      ttlMs: options.ttlMs ?? DEFAULT_SESSION_TTL_MS,
      defaultTimeoutMs: timeoutMs,
      encode: (request) => {
        this.#assertOpen();
        return encodeForSession(codec, request);
      },
      checkOptions: (given) => void pendingOptions(given, timeoutMs),
      send: (payload, callOptions = NO_OPTIONS, answer, recover) => {
        const pending = pendingOptions(callOptions, timeoutMs);
        const deadlineMs = clock.nowMs() + pending.timeoutMs;
        const proposing = this.#propose(payload, pending, answer);
        return recover === undefined
          ? proposing
          : proposing.catch((error: unknown) => recover(error, payload, callOptions, deadlineMs));
      },
      isStopped: () => this.#isClosed,
      trouble: () => this.#asker.trouble,
    });
  }

  /** Sends a question to the nodes' `onQuery` function. See `ReadConsistency` for how fresh the state is. */
  async query<Answer = unknown>(question: unknown, options: ReadOptions = NO_OPTIONS): Promise<Answer> {
    this.#assertOpen();
    const { codec, timeoutMs } = this.#parts;
    const pending = pendingOptions(options, timeoutMs, QUERY_OPTIONS);
    const { consistency = 'linearizable', maxAgeMs } = options;
    // Safe: a consistency level is plain data.
    const request = { payload: codec.encodeRequest(question), consistency: consistency as JsonValue, maxAgeMs };
    const provesFreshness = consistency !== 'stale' && typeof consistency !== 'object';
    const { payload } = (await this.#asker.call({ method: 'query', request, provesFreshness }, pending)).result;
    // What the application answers to this question is an Answer.
    return codec.decodeResponse(payload) as Answer;
  }

  /**
   * Asks a node's `onCall` handler, preferably the leader's. A lost answer causes a retry, so the handler must be
   * idempotent.
   */
  async call<Answer = unknown>(question: unknown, options: ClientCallOptions = NO_OPTIONS): Promise<Answer> {
    this.#assertOpen();
    const { codec, timeoutMs } = this.#parts;
    const pending = pendingOptions(options, timeoutMs, ASK_OPTIONS);
    const request = { payload: codec.encodeRequest(question) };
    const { address, isLongPoll } = options;
    const { payload } = (await this.#asker.call({ method: 'call', request, address, isLongPoll }, pending)).result;
    // What the application answers to this question is an Answer.
    return codec.decodeResponse(payload) as Answer;
  }

  /**
   * Yields the applied requests once each, in order, until the signal aborts. It resumes across node failures.
   * @throws CompactedError, now or later, if the next entry was purged: see `ConsensusNode.changes`
   */
  changes(options: ChangesOptions = NO_OPTIONS): AsyncIterableIterator<AppliedRequest<Request>> {
    this.#assertOpen();
    const { signal } = options;
    return appliedRequests(options, {
      read: (from) => askPiece(this.#asker, from, signal),
      // What was proposed is a Request.
      decode: (payload) => this.#parts.codec.decodeRequest(payload) as Request,
      now: () => askNow(this.#asker, signal),
    });
  }

  /**
   * How long ago a working node last answered, and the failure since then, if any. `changes` retries through outages
   * without failing: this shows how stale it may be. While it runs, a healthy cluster answers at least every 10 seconds.
   */
  freshness(): Freshness {
    return this.#asker.freshness;
  }

  /** The cluster's status, from the leader if there is one: only it knows how far the others are. */
  async status(options: CallOptions = NO_OPTIONS): Promise<ClusterStatus> {
    this.#assertOpen();
    const pending = pendingOptions(options, this.#parts.timeoutMs);
    const isLastResort = (answer: Reply<'status'>): boolean => statusIn(answer).leader === null;
    const question = { method: 'status', request: {}, provesFreshness: false, isLastResort } as const;
    const first = await this.#asker.call(question, pending);
    return statusIn(first.leader === null ? first : await this.#asker.call(question, pending));
  }

  /** As `ConsensusNode.addLearner`. */
  async addLearner(nodeId: NodeId, address: string, options: AddLearnerOptions = NO_OPTIONS): Promise<void> {
    await this.#change('addLearner', { id: nodeId, address }, options);
  }

  /** As `ConsensusNode.addVoter`. */
  async addVoter(nodeId: NodeId, address: string, options: AddMemberOptions = NO_OPTIONS): Promise<void> {
    await this.#change('addVoter', { id: nodeId, address }, options);
  }

  /** As `ConsensusNode.changeMembership`. */
  async changeMembership(voterIds: readonly NodeId[], options: ChangeMembershipOptions = NO_OPTIONS): Promise<void> {
    await this.#change('changeMembership', { ids: voterIds }, options);
  }

  /** As `ConsensusNode.removeMember`. */
  async removeMember(nodeId: NodeId, options: RemoveMemberOptions = NO_OPTIONS): Promise<void> {
    await this.#change('removeMember', { id: nodeId }, options);
  }

  /** As `ConsensusNode.transferLeadership`. */
  async transferLeadership(to: NodeId | null = null, options: CallOptions = NO_OPTIONS): Promise<void> {
    await this.#change('transferLeadership', { id: to ?? undefined }, options);
  }

  /** Ends all connections; calls that wait fail. Safe to call twice. */
  async close(): Promise<void> {
    if (!this.#isClosed) {
      this.#isClosed = true;
      await this.#asker.close();
    }
  }

  /** `await using client = ...` closes it. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #propose<T>(payload: Uint8Array, options: PendingOptions, answer: SessionAnswer<T>): Promise<T> {
    const { tracing } = this;
    const send = (): Promise<Reply<'propose'>> =>
      this.#asker.call({ method: 'propose', request: { payload, trace: tracing?.carrier() } }, options);
    const { result } = await (tracing === null ? send() : tracing.trace('propose', null, send));
    return answer(result.logId, this.#parts.codec.decodeResponse(result.payload), payload);
  }

  async #change<Name extends AdminMethod>(method: Name, args: RequestOf<Name>, options: AdminOptions): Promise<void> {
    this.#assertOpen();
    const pending = pendingOptions(options, this.#parts.timeoutMs, ADMIN_OPTIONS);
    await this.#asker.call({ method, request: adminRequest<Name>(args, options) }, pending);
  }

  #assertOpen(): void {
    if (this.#isClosed) {
      throw closedError();
    }
  }
}

function statusIn({ result }: Reply<'status'>): ClusterStatus {
  // A cast: nodes of this release send this shape.
  return result as unknown as ClusterStatus;
}
