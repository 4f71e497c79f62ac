/**
 * Both sides of the `forward` method, which carries a follower's batch to the leader.
 *
 * The call names a term, and the leader appends the batch in that term or not at all. The leader decides only once
 * whether to append a batch, and repeats the decision if the batch arrives again. A follower can therefore resend a
 * batch whose response was lost. If the leader is gone, the follower learns the outcome from the log
 * (`batch-tracker.ts`).
 *
 * Many batches may be in flight. Each names its predecessor. The leader rejects a batch as out of order if it has not
 * appended the predecessor, or has already appended a later batch. Kafka orders the batches of an idempotent producer
 * in the same way.
 *
 * The follower normally obtains the results by applying the batch. The response carries them only if a caller does not
 * wait for the local apply, if the request is traced, or if the follower lags so far that it may receive a snapshot
 * instead of the batch.
 */

import type { ConsensusConfig } from '../../base/config.ts';
import type { Environment } from '../../base/environment.ts';
import { BusyError, ConsensusError, PayloadTooLargeError, ProtocolError } from '../../base/errors.ts';
import type { RemoteFailure } from '../../base/ports/network.ts';
import { isLeaderChange, sleep } from '../../base/retry.ts';
import { type BatchTag, requestsOf, tagOf } from '../../codec/batch.ts';
import { protocolErrorIn } from '../../codec/bytes.ts';
import type { CallContext, ForwardResult, RequestOf, ResponseOf } from '../../codec/rpc/methods.ts';
import { fromRemoteFailure, toRemoteFailure } from '../../codec/rpc/remote-error.ts';
import { type LogId, type LogIndex, logId, type NodeId, type Term } from '../../core/ids.ts';
import { extendedTailEntries } from '../../core/leader/replication.ts';
import { EncodedResponse, RejectedResult, type ResultCodec } from '../apply/result-codec.ts';
import type { CoreView, Group } from '../group.ts';
import { Batch } from './batch-tracker.ts';
import { Call, type Calls } from './calls.ts';
import type { Forwarder } from './forwarder.ts';
import { type LocalBatch, type Proposal, type QueuedBatch, REQUEST, reusable } from './proposals.ts';

type ForwardRequest = RequestOf<'forward'>;
type Decision = ResponseOf<'forward'>;

export interface BatchSenderDeps {
  readonly group: Pick<Group, 'core' | 'calls' | 'admission' | 'proposals' | 'batches' | 'reads'>;
  readonly forwarder: Pick<Forwarder, 'call'>;
}

/** The follower's side of `forward`. */
export class BatchSender {
  readonly #env: Environment;
  readonly #deps: BatchSenderDeps;
  /** The sequence numbers of the batches that may still be sent, in ascending order. */
  readonly #sending: number[] = [];

  constructor(env: Environment, deps: BatchSenderDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** Sends a batch to the leader, again if the response is lost. Resolves when no resend is needed; never rejects. */
  async send(batch: LocalBatch): Promise<void> {
    const { timers, config, stopSignal } = this.#env;
    const { group } = this.#deps;
    const { core, batches } = group;
    const isWorthResending = (): boolean =>
      batch.firstIndex === null && batch.term === core.term && batch.isAwaited && batches.has(batch);
    this.#sending.push(batch.tag.sequence);
    try {
      let isDecided = await this.#attempt(batch, 'first');
      while (!isDecided && isWorthResending()) {
        await sleep(timers, config.heartbeatIntervalMs, stopSignal);
        if (!isWorthResending()) {
          break;
        }
        isDecided = await this.#attempt(batch, 'resend');
      }
    } catch (error) {
      // The node has stopped, or the response was not a valid decision.
      for (const { id } of batch.proposals) {
        group.calls.abandon(id, 'the leader did not report an outcome', error);
      }
    } finally {
      this.#sending.splice(this.#sending.indexOf(batch.tag.sequence), 1);
    }
  }

  /** Sends the batch once. Returns false if the leader may or may not have the batch. */
  async #attempt(batch: LocalBatch, attempt: 'first' | 'resend'): Promise<boolean> {
    const { clock } = this.#env;
    const { group, forwarder } = this.#deps;
    const { term, payload, count, previousSequence, proposals } = batch;
    const trace = proposals[0]?.route.trace;
    const wantsResults = trace !== undefined || proposals.some(({ route }) => !route.waitsForApply);
    const oldestSequence = this.#sending[0] ?? 0;
    const deadlineMs = proposals.reduce((latest, each) => Math.max(latest, each.deadlineMs), 0);
    const timeoutMs = Math.max(1, Math.ceil(deadlineMs - clock.nowMs()));
    batch.isForwarding = true;
    const request: ForwardRequest = {
      term,
      batch: payload,
      count,
      previousSequence,
      oldestSequence,
      wantsResults,
      trace,
    };
    const outcome = await forwarder
      .call('forward', request, { timeoutMs })
      .catch((error: unknown) => ({ thrown: error }));
    batch.isForwarding = false;
    let isDecided = true;
    if (!('thrown' in outcome)) {
      this.#onDecision(batch, outcome);
    } else if (attempt === 'first' && ConsensusError.is(outcome.thrown) && outcome.thrown.code !== 'INDETERMINATE') {
      // On a resend, an error proves nothing. Say leader A appends the batch, its response is lost, and A steps down.
      // The resend then gets `NOT_LEADER`, but A's successor may still commit the batch.
      this.#onRejected(batch, outcome.thrown);
    } else {
      isDecided = false;
    }
    group.batches.review(batch);
    return isDecided;
  }

  #onDecision(batch: LocalBatch, decision: Decision): void {
    const { admission, proposals, batches } = this.#deps.group;
    if (decision.type === 'appended') {
      this.#onAppended(batch, decision.firstIndex, decision.results);
    } else if (decision.type === 'rejected') {
      const error = errorOf(decision.error);
      if (error instanceof BusyError) {
        admission.onLeaderBusy(error);
      }
      this.#onRejected(batch, error);
    } else if (decision.type === 'out-of-order') {
      const wasTracked = batches.remove(batch);
      if (wasTracked) {
        proposals.requeue(batch.proposals, null);
      }
    } else {
      this.#onInvalid(batch, decision);
    }
  }

  /** Rejects the requests that the leader has named as invalid, and queues the others again. */
  #onInvalid(batch: LocalBatch, { errors }: Extract<Decision, { type: 'invalid' }>): void {
    const { calls, proposals, batches } = this.#deps.group;
    if (!errors.some(({ position }) => position < batch.count)) {
      throw new ProtocolError('the leader rejected a batch, but none of its requests');
    }
    const wasTracked = batches.remove(batch);
    if (!wasTracked) {
      return;
    }
    for (const { position, error } of errors) {
      const proposal = batch.proposals[position];
      // No call has the ID 0, so a position outside the batch is ignored.
      calls.reject(proposal?.id ?? 0, errorOf(error));
    }
    for (const proposal of batch.proposals) {
      proposal.isKnownValid = true;
    }
    proposals.requeue(batch.proposals, null);
  }

  #onRejected(batch: LocalBatch, error: ConsensusError): void {
    const { core, proposals, batches } = this.#deps.group;
    const wasTracked = batches.remove(batch);
    if (!wasTracked) {
      return;
    }
    // A rejection by a former leader must not pause forwarding to the current one.
    const isFromFormerLeader = batch.term !== core.term && isLeaderChange(error);
    proposals.retryOrReject(batch.proposals, isFromFormerLeader ? null : error);
  }

  #onAppended(batch: LocalBatch, firstIndex: number, results: readonly ForwardResult[] | undefined): void {
    if (results !== undefined && results.length !== batch.count) {
      throw new ProtocolError(`the leader returned ${results.length} results for ${batch.count} requests`);
    }
    const { batches } = this.#deps.group;
    if (!batches.has(batch)) {
      return;
    }
    batch.firstIndex = firstIndex;
    batch.onAppended(logId(batch.term, firstIndex));
    if (results === undefined) {
      return;
    }
    batches.remove(batch);
    for (const [position, proposal] of batch.proposals.entries()) {
      const result = results[position];
      if (result !== undefined && proposal.isWaiting) {
        const response =
          'error' in result
            ? new RejectedResult(errorOf(result.error, 'appended'))
            : new EncodedResponse(result.payload, null);
        this.#complete(proposal, firstIndex + position, response);
      }
    }
  }

  /**
   * Completes a proposal with the leader's result. If the caller wants to wait for the local apply, this first waits
   * until this node has applied `index`.
   */
  #complete(proposal: Proposal, index: LogIndex, response: unknown): void {
    const { proposals, reads } = this.#deps.group;
    const complete = (): void => proposals.complete(proposal, response);
    // `APPLY_FAILED` is the only error that counts as applied.
    proposal.isApplied = !(response instanceof RejectedResult) || response.error.code === 'APPLY_FAILED';
    if (!proposal.route.waitsForApply) {
      complete();
      return;
    }
    // If this wait fails, the node has stopped or the deadline has passed. Both have already ended the proposal.
    const { timeoutMs, deadlineMs } = proposal;
    reads.whenApplied(index, { timeoutMs, deadlineMs }).then(complete, () => undefined);
  }
}

/** Recreates an error that the leader has sent. An unknown error code is safe to retry only if nothing was appended. */
function errorOf(failure: RemoteFailure, batchState?: 'appended'): ConsensusError {
  return fromRemoteFailure(failure, { peerAddr: 'the leader', mayHaveAppended: batchState === 'appended' });
}

export interface ForwardHandlerDeps {
  readonly group: Group;
  readonly responses: ResultCodec;
  /** Throws for a request that must not be appended. Returns the decoded request if the applier may reuse it. */
  readonly check: (payload: Uint8Array) => unknown;
}

/** The leader's decisions in the current term about the batches from one follower, since that follower's start. */
interface Decisions {
  /** The follower no longer sends batches with a lower sequence number, so their decisions are dropped. */
  oldestSequence: number;
  /** The newest batch that has been appended, or that the current step is appending; 0 if there is none. */
  lastSequence: number;
  readonly bySequence: Map<number, Promise<Decision>>;
}

const invalidBatch = protocolErrorIn('forwarded batch');

/**
 * The leader retains a tail of its log for lagging followers. A follower that lags by this share of the tail may soon
 * get a snapshot instead of applying its batch, so the leader sends it the results.
 */
const LAG_SHARE_MAX = 0.25;

/**
 * A safety margin that is added to a follower's lag in bytes. If the sum reaches `snapshotLogBytesSinceLast`, the
 * follower may get a snapshot, so the leader sends it the results.
 */
const LAG_MARGIN_BYTES: number = 1024 * 1024;

/** The leader's side of `forward`. */
export class ForwardHandler {
  readonly #env: Environment;
  readonly #deps: ForwardHandlerDeps;
  #term: Term = 0;
  readonly #decisions = new Map<string, Decisions>();

  constructor(env: Environment, deps: ForwardHandlerDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** @throws NotLeaderError if this node does not lead in the request's term; ProtocolError for a malformed batch */
  async handle(request: ForwardRequest, context: CallContext): Promise<Decision> {
    const { group } = this.#deps;
    const tag = tagOf(request.batch, invalidBatch);
    if (tag.nodeId !== context.from) {
      throw invalidBatch(`it has the tag of node ${tag.nodeId}, but was sent by node ${context.from}`);
    }
    if (request.term !== group.core.term) {
      throw group.notLeader();
    }
    const decisions = this.#decisionsOf(tag, request);
    if (tag.sequence < decisions.oldestSequence) {
      throw invalidBatch('its sender has given it up');
    }
    let decision = decisions.bySequence.get(tag.sequence);
    if (decision === undefined) {
      decision = this.#decide(tag, request, decisions, context);
      decisions.bySequence.set(tag.sequence, decision);
    }
    return await decision;
  }

  #decisionsOf({ nodeId, startId }: BatchTag, { term, oldestSequence }: ForwardRequest): Decisions {
    if (term !== this.#term) {
      this.#term = term;
      this.#decisions.clear();
    }
    const key = `${nodeId}/${startId}`;
    const decisions = this.#decisions.get(key) ?? { oldestSequence, lastSequence: 0, bySequence: new Map() };
    this.#decisions.set(key, decisions);
    decisions.oldestSequence = Math.max(decisions.oldestSequence, oldestSequence);
    for (const sequence of decisions.bySequence.keys()) {
      if (sequence >= decisions.oldestSequence) {
        break;
      }
      decisions.bySequence.delete(sequence);
    }
    return decisions;
  }

  async #decide(
    tag: BatchTag,
    request: ForwardRequest,
    decisions: Decisions,
    { timeoutMs }: CallContext,
  ): Promise<Decision> {
    const { clock, config } = this.#env;
    const { group, responses } = this.#deps;
    const { calls, proposals, core } = group;
    const requests = requestsOf(request.batch, request.count, invalidBatch);
    const { byteLength } = request.batch;
    if (request.count > 1 && byteLength > proposals.maxBatchBytes) {
      return rejected(new PayloadTooLargeError(byteLength, proposals.maxBatchBytes));
    }
    const withResults = request.wantsResults || !willReceiveEntries(core, config, tag.nodeId);
    const call = new Call(REQUEST, { timeoutMs }, clock.nowMs(), request.count);
    call.byteLength = byteLength;
    const batch = new ForwardedBatch(request, { calls, call, decisions, responses: withResults ? responses : null });
    const isOpen = calls.open(call, undefined, 'elsewhere');
    if (isOpen) {
      const isValid = this.#check(batch, requests);
      if (isValid) {
        proposals.addFromPeer(batch);
      }
    }
    return await batch.decision.promise;
  }

  /**
   * Validates the requests of a batch, and returns false if any is invalid. The leader cannot remove a request from a
   * batch, so it names as many invalid requests as fit into a response, and the follower sends the rest again.
   */
  #check(batch: ForwardedBatch, requests: readonly Uint8Array[]): boolean {
    const decoded: unknown[] = [];
    const errors: { position: number; error: RemoteFailure }[] = [];
    let firstError: unknown;
    let errorBytes = 0;
    for (const [position, request] of requests.entries()) {
      try {
        decoded.push(this.#deps.check(request));
      } catch (error) {
        firstError ??= error;
        const named = { position, error: toRemoteFailure(error) };
        errorBytes += Buffer.byteLength(JSON.stringify(named)) + ','.length;
        if (errors.length > 0 && errorBytes > this.#deps.group.proposals.maxBatchBytes) {
          break;
        }
        errors.push(named);
      }
    }
    if (errors.length > 0) {
      batch.decision.resolve({ type: 'invalid', errors });
      this.#deps.group.calls.reject(batch.call.id, firstError);
      return false;
    }
    batch.decoded = reusable(decoded);
    return true;
  }
}

interface ForwardedBatchParts {
  readonly calls: Calls;
  readonly call: Call;
  readonly decisions: Decisions;
  readonly responses: ResultCodec | null;
}

/** A follower's batch on the leader. Its call counts towards the admission limits until the batch is applied. */
class ForwardedBatch extends Batch implements QueuedBatch {
  readonly call: Call;
  readonly decision: PromiseWithResolvers<Decision> = Promise.withResolvers();
  readonly #calls: Calls;
  /** Encodes the results; `null` if the follower needs none. */
  readonly #responses: ResultCodec | null;
  readonly #results: ForwardResult[] = [];
  readonly #decisions: Decisions;
  readonly #previousSequence: number;
  /** The value of `Decisions.lastSequence` before `markSubmitted` raised it; `Infinity` until then. */
  #lastSequenceBefore = Number.POSITIVE_INFINITY;

  constructor(request: ForwardRequest, { calls, call, decisions, responses }: ForwardedBatchParts) {
    super(tagOf(request.batch), request.term, request.batch, request.count);
    this.call = call;
    this.#calls = calls;
    this.#responses = responses;
    this.#decisions = decisions;
    this.#previousSequence = request.previousSequence;
    call.resolve = () => this.#reportAppended(this.#results);
    call.reject = (error) => {
      if (this.firstIndex !== null) {
        this.#reportAppended(undefined);
      } else if (ConsensusError.is(error) && error.code === 'INDETERMINATE') {
        this.decision.reject(error);
      } else {
        this.decision.resolve(rejected(error));
      }
    };
  }

  get isAwaited(): boolean {
    return this.call.isWaiting;
  }

  get needsResponses(): boolean {
    return this.#responses !== null;
  }

  markSubmitted(nowMs: number): boolean {
    const { lastSequence } = this.#decisions;
    const lacksPredecessor = lastSequence < this.#previousSequence;
    const isOvertaken = lastSequence >= this.tag.sequence;
    if (lacksPredecessor || isOvertaken) {
      this.decision.resolve({ type: 'out-of-order' });
      this.#calls.cancel(this.call.id);
      return false;
    }
    const isSubmitted = this.#calls.markSubmitted(this.call.id, nowMs);
    if (!isSubmitted) {
      return false;
    }
    this.#lastSequenceBefore = lastSequence;
    this.#decisions.lastSequence = this.tag.sequence;
    return true;
  }

  onAppended(): void {
    if (this.#responses === null) {
      this.#reportAppended(undefined);
    }
  }

  onResult(position: number, at: LogId, response: unknown, nowMs: number): void {
    if (this.#responses !== null) {
      try {
        this.#results[position] ??= { payload: this.#responses.encode(at, response) };
      } catch (error) {
        this.#results[position] ??= { error: toRemoteFailure(error) };
      }
    }
    if (position === this.count - 1) {
      this.#calls.resolve(this.call.id, undefined, nowMs);
    }
  }

  onNotApplied(error: ConsensusError | null): void {
    if (error === null) {
      this.onUnknown('the batch was lost in a leader change');
    } else {
      // Undo `markSubmitted`. Say batches 5 and 6 are passed to the core together. If it rejects 5, it also rejects 6.
      // Batch 5 restores the value 4, and batch 6 must not raise it to 5 again.
      this.#decisions.lastSequence = Math.min(this.#decisions.lastSequence, this.#lastSequenceBefore);
      this.#calls.reject(this.call.id, error);
    }
  }

  onUnknown(reason: string): void {
    this.#calls.abandon(this.call.id, reason);
  }

  #reportAppended(results: readonly ForwardResult[] | undefined): void {
    this.decision.resolve({ type: 'appended', firstIndex: this.firstIndex ?? 0, results });
  }
}

function rejected(error: unknown): Decision {
  return { type: 'rejected', error: toRemoteFailure(error) };
}

/** True if the leader expects to send its next entries to `peer` as entries, and not as part of a snapshot. */
function willReceiveEntries(core: CoreView, config: ConsensusConfig, peer: NodeId): boolean {
  const { maxInSnapshotLogToKeep: tailEntries, snapshotLogBytesSinceLast: tailBytes } = config;
  const progress = core.peers().get(peer);
  if (progress?.state !== 'replicate') {
    return false;
  }
  const lagEntries = Math.max(0, core.commitIndex - progress.matchIndex);
  if (lagEntries >= LAG_SHARE_MAX * extendedTailEntries(tailEntries)) {
    return false;
  }
  const hasByteLimit = tailBytes !== 0;
  return !hasByteLimit || core.logBytesBetween(progress.matchIndex + 1) + LAG_MARGIN_BYTES < tailBytes;
}
