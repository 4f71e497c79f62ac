/**
 * Tracks each proposal from the call to its response. A proposal is appended in the next step, by this node or by the
 * leader. It then waits under its log ID until this node applies the entry at that index. If that entry has the same
 * term, the caller gets its response; otherwise the proposal was overwritten and certainly not applied.
 */
import type { BatchReceiver } from '../apply/applier.ts';
import type { TimeLimit } from '../base/deadline.ts';
import { NotLeaderError } from '../base/errors.ts';
import { SerialMap } from '../base/serial-map.ts';
import { encodeBatch, NO_TAG } from '../codec/batch.ts';
import type { Effect } from '../core/effect.ts';
import type { Entry } from '../core/entry.ts';
import { type LogId, type LogIndex, NO_LOG_ID } from '../core/ids.ts';
import { UnclaimedResults } from '../rpc/unclaimed-results.ts';
import type { Call, CallKind, Calls } from './calls.ts';
import { type LeaderHint, rejectionError } from './rejection-error.ts';

/**
 * Converts the state machine's response into the caller's result, before the next entry is applied. It must not retain
 * the response, which may be part of the state. If it throws, the call is rejected with that error.
 */
export type ResultMapper<T> = (logId: LogId, response: unknown) => T;

export class Proposal {
  readonly call: Call;
  /** Must not be modified. */
  readonly payload: Uint8Array;
  /** `null` if the proposal came from another node, which gets the response by applying the entry itself. */
  readonly mapResult: ResultMapper<unknown> | null;
  /** Called with the entry's log ID once it is appended, before it is committed. */
  readonly onAppended: ((at: LogId) => void) | null;

  constructor(
    call: Call,
    payload: Uint8Array,
    mapResult: Proposal['mapResult'],
    onAppended: Proposal['onAppended'] = null,
  ) {
    this.call = call;
    this.payload = payload;
    this.mapResult = mapResult;
    this.onAppended = onAppended;
  }
}

/** The log ID of an appended proposal, or the reason why it was not appended. */
export type AppendResult = LogId | { readonly error: unknown };

export interface ProposalOptions extends TimeLimit {
  /**
   * True if the proposal already holds an admission ticket, for example because it is being retried after a leader
   * change.
   */
  readonly isCounted?: boolean;
}

interface ProposalsDeps {
  readonly calls: Calls;
  readonly hint: () => LeaderHint;
  /** Throws for a request that must not be appended. */
  readonly check: (payload: Uint8Array) => void;
  readonly post: (proposal: Proposal) => void;
  /** Sends the proposal to the leader as soon as one is known. */
  readonly forward: (proposal: Proposal) => void;
}

const REQUEST: CallKind = Object.freeze({ what: 'the request', countedAs: 'request' });

const ignore = (): void => undefined;

export class Proposals {
  readonly #deps: ProposalsDeps;
  /** The proposals passed to the core, oldest first. The core emits one `proposed` effect for each. */
  readonly #submitted: Proposal[] = [];
  /** Appended proposals, by log index. */
  readonly #appended = new SerialMap<Proposal>();
  readonly #unclaimed = new UnclaimedResults();
  #applied: LogId = NO_LOG_ID;

  constructor(deps: ProposalsDeps) {
    this.#deps = deps;
  }

  /** Validates a proposal and queues it for the next step of this node. */
  add<T>(payload: Uint8Array, options: ProposalOptions, mapResult: ResultMapper<T>): Promise<T> {
    const { signal, timeoutMs, deadlineMs, isCounted } = options;
    const { calls, check, post } = this.#deps;
    const waiting = { signal, timeoutMs, deadlineMs, payload: isCounted === true ? null : payload };
    return calls.wait(REQUEST, waiting, (call) => {
      check(payload);
      post(new Proposal(call, payload, mapResult));
    });
  }

  /** Like `add`, but the leader appends the proposal. The response still comes from this node's state machine. */
  forward<T>(payload: Uint8Array, options: TimeLimit, mapResult: ResultMapper<T>): Promise<T> {
    const { signal, timeoutMs, deadlineMs } = options;
    const { calls, forward } = this.#deps;
    return calls.wait(REQUEST, { signal, timeoutMs, deadlineMs, payload }, (call) =>
      forward(new Proposal(call, payload, mapResult)),
    );
  }

  /** Takes over proposals that were waiting to be forwarded when this node became the leader. */
  adopt(forwarded: readonly Proposal[]): void {
    const { calls, check, post } = this.#deps;
    for (const proposal of forwarded.filter(({ call }) => call.isWaiting)) {
      try {
        check(proposal.payload);
        post(proposal);
      } catch (error) {
        calls.reject(proposal.call.id, error);
      }
    }
  }

  /**
   * Appends proposals that a follower forwarded. Resolves with the result for each as soon as all are appended or
   * rejected, before they are committed. They count towards this node's admission limits until they are applied,
   * because they delay later proposals.
   */
  appendForPeer(
    payloads: readonly Uint8Array[],
    options: TimeLimit,
    checkSent: (payload: Uint8Array) => void,
  ): Promise<AppendResult[]> {
    const { calls, check, post } = this.#deps;
    const { timeoutMs, deadlineMs } = options;
    const { promise, resolve } = Promise.withResolvers<AppendResult[]>();
    const results = new Array<AppendResult>(payloads.length);
    let missing = payloads.length;
    let rejection: AppendResult | null = null;
    for (const [at, payload] of payloads.entries()) {
      const onAppended = (result: AppendResult): void => {
        missing -= results[at] === undefined ? 1 : 0;
        results[at] ??= result;
        if (missing === 0) {
          resolve(results);
        }
      };
      let call: Call | null = null;
      try {
        if (rejection === null) {
          call = calls.open(REQUEST, { timeoutMs, deadlineMs, payload, caller: 'elsewhere' }, ignore, (error) =>
            onAppended({ error }),
          );
          checkSent(payload);
          check(payload);
          post(new Proposal(call, payload, null, onAppended));
        }
      } catch (error) {
        if (call === null) {
          rejection = { error };
        } else {
          calls.reject(call.id, error);
        }
      }
      // Once admission control rejects one proposal, the rest of the batch is rejected too.
      if (rejection !== null) {
        onAppended(rejection);
      }
    }
    return payloads.length === 0 ? Promise.resolve([]) : promise;
  }

  /**
   * Retains the results of applied entries while a forwarded batch is in flight, because its entries may be applied
   * before the leader's response names their log IDs. Returns a function to call once that response has arrived.
   */
  expectLogIds(): () => void {
    return this.#unclaimed.keepFrom(this.#applied.index);
  }

  /** The leader appended a forwarded proposal at `at`. This node may already have applied that index. */
  onAppended(proposal: Proposal, at: LogId): void {
    const { call } = proposal;
    call.logId = at;
    if (at.index > this.#applied.index) {
      if (at.term < this.#applied.term) {
        this.#deps.calls.reject(call.id, this.#lostError());
      } else {
        this.#await(proposal, at.index);
      }
      return;
    }
    const result = this.#unclaimed.get(at.index);
    if (result === undefined) {
      this.#deps.calls.abandon(call.id, 'the log ID of the request arrived after its result was discarded');
    } else {
      this.#resolve(proposal, result.logId, result.response);
    }
  }

  /** Returns the payloads of a batch for the core, omitting proposals that have ended or are overdue. */
  submit(batch: readonly Proposal[], nowMs: number): Uint8Array[] {
    const { calls } = this.#deps;
    const wanted: Proposal[] = [];
    for (const proposal of batch) {
      if (calls.markSubmitted(proposal.call.id, nowMs)) {
        wanted.push(proposal);
        this.#submitted.push(proposal);
      }
    }
    return wanted.map(({ payload }) => encodeBatch(NO_TAG, [payload]));
  }

  onProposed({ firstLogId, rejection }: Extract<Effect, { type: 'proposed' }>): void {
    const { calls, hint } = this.#deps;
    const proposal = this.#submitted.shift();
    if (proposal === undefined) {
      return;
    }
    if (rejection === null) {
      proposal.call.logId = firstLogId;
      proposal.onAppended?.(firstLogId);
      this.#await(proposal, firstLogId.index);
    } else {
      calls.reject(proposal.call.id, rejectionError(rejection, hint().nodeId));
    }
  }

  /** See `ApplierDeps.claim`. */
  claim(entry: Entry): BatchReceiver {
    return {
      decoded: null,
      needsResponses: this.isAwaited(entry.logId.index),
      onResult: (_position, applied, response, nowMs) => this.settle(applied, response, nowMs),
    };
  }

  /** True if a caller on this node needs the response of the entry at `index`, or may still need it. */
  isAwaited(index: LogIndex): boolean {
    return (this.#appended.get(index)?.mapResult ?? null) !== null || this.#unclaimed.areKept;
  }

  /** Completes the proposal, if any, that is waiting for the index of an applied entry. */
  settle(applied: LogId, response: unknown, nowMs?: number): void {
    if (applied.term !== this.#applied.term) {
      this.#dropOlder(applied);
    }
    this.#applied = applied;
    const proposal = this.#appended.take(applied.index);
    if (proposal === undefined) {
      this.#unclaimed.add(applied, response);
      return;
    }
    this.#resolve(proposal, applied, response, nowMs);
  }

  /** Abandons the proposals that a snapshot has skipped over. A snapshot does not contain their responses. */
  onApplied(applied: LogId): void {
    if (applied.index === this.#applied.index) {
      return;
    }
    this.#applied = applied;
    for (const { id } of this.#takeAppended(({ index }) => index <= applied.index)) {
      this.#deps.calls.abandon(id, "a snapshot replaced this node's state before it applied the request");
    }
  }

  /**
   * Called when there has been no leader for too long. A future leader may or may not commit the appended proposals.
   */
  abandonAppended(): void {
    for (const { id } of this.#takeAppended(() => true)) {
      this.#deps.calls.abandon(id, 'the cluster has no leader');
    }
  }

  #takeAppended(isMeant: (at: LogId) => boolean): Call[] {
    const taken: Call[] = [];
    for (const { call } of this.#appended.values()) {
      if (call.logId !== null && isMeant(call.logId)) {
        this.#appended.take(call.logId.index);
        taken.push(call);
      }
    }
    return taken;
  }

  /**
   * An earlier proposal at the same index has an unknown outcome: a node that still has it may be elected and commit
   * it.
   */
  #await(proposal: Proposal, index: LogIndex): void {
    const before = this.#appended.set(index, proposal);
    if (before !== undefined) {
      this.#deps.calls.abandon(before.call.id, 'another leader appended a different entry at the same index');
    }
  }

  /** Terms never decrease along the log, so entries of an earlier term at later indexes can never be committed. */
  #dropOlder(applied: LogId): void {
    // There may be thousands of proposals, so they share one error.
    let error: NotLeaderError | null = null;
    for (const { id } of this.#takeAppended(({ index, term }) => index > applied.index && term < applied.term)) {
      error ??= this.#lostError();
      this.#deps.calls.reject(id, error);
    }
  }

  #resolve({ call, mapResult }: Proposal, applied: LogId, response: unknown, nowMs?: number): void {
    const { calls } = this.#deps;
    if (!call.isWaiting) {
      return;
    }
    if (call.logId?.term !== applied.term) {
      this.#deps.calls.reject(call.id, this.#lostError());
      return;
    }
    try {
      calls.resolve(call.id, mapResult?.(call.logId, response), nowMs);
    } catch (error) {
      calls.reject(call.id, error);
    }
  }

  /** The error for a proposal that was overwritten. It was not applied, so it is safe to retry. */
  #lostError(): NotLeaderError {
    const { nodeId, leaderId, leaderNode } = this.#deps.hint();
    return new NotLeaderError(nodeId, leaderId, leaderNode);
  }
}
