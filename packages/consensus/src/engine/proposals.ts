/**
 * From a request to its answer: into the log with the next turn, here or on the leader, then a promise under its LogId,
 * until this node applies what stands there.
 */

import { NotLeaderError } from '../base/errors.ts';
import { SerialMap } from '../base/serial-map.ts';
import type { Effect } from '../core/effect.ts';
import { type LogId, type LogIndex, logId, NO_LOG_ID } from '../core/ids.ts';
import { UnclaimedResults } from '../rpc/unclaimed-results.ts';
import type { Call, CallKind, Calls, PendingOptions } from './calls.ts';
import { type LeaderHint, rejectionError } from './rejection-error.ts';

/**
 * Makes what the caller gets from what became of its proposal, before anything else is applied: it must keep nothing of
 * the response, which may be a part of the state. The caller gets what it throws.
 */
export type ResultMapper<T> = (logId: LogId, response: unknown) => T;

/** A request on its way into the log. */
export class Proposal {
  readonly call: Call;
  /** The bytes must not change any more. */
  readonly payload: Uint8Array;
  /** `null` for another node, which learns the response by itself. */
  readonly answer: ResultMapper<unknown> | null;
  /** Is told where it stands, before anybody knows whether it stays there. */
  readonly onAppended: ((at: LogId) => void) | null;

  constructor(call: Call, payload: Uint8Array, answer: Proposal['answer'], onAppended: Proposal['onAppended'] = null) {
    this.call = call;
    this.payload = payload;
    this.answer = answer;
    this.onAppended = onAppended;
  }
}

/** Where a request stands, or why it does not. */
export type Placement = LogId | { readonly error: unknown };

export interface ProposalOptions extends PendingOptions {
  /** It is in the admission already, as one that has waited for another leader. */
  readonly isCounted?: boolean;
}

interface ProposalsParts {
  readonly calls: Calls;
  readonly hint: () => LeaderHint;
  /** Throws for a request that must not be appended. */
  readonly check: (payload: Uint8Array) => void;
  readonly post: (proposal: Proposal) => void;
  /** Brings it to the leader, when there is one. */
  readonly forward: (proposal: Proposal) => void;
}

const REQUEST: CallKind = Object.freeze({ what: 'the request', countedAs: 'request' });

const ignore = (): void => undefined;

export class Proposals {
  readonly #parts: ProposalsParts;
  /** Handed to the core, oldest first; each batch gets one `proposed` effect. */
  readonly #submitted: Proposal[][] = [];
  /** By their index. */
  readonly #appended = new SerialMap<Proposal>();
  readonly #unclaimed = new UnclaimedResults();
  #applied: LogId = NO_LOG_ID;

  constructor(parts: ProposalsParts) {
    this.#parts = parts;
  }

  /** Rejects what must not be appended at once; the rest goes into the log with the next turn. */
  add<T>(payload: Uint8Array, options: ProposalOptions, answer: ResultMapper<T>): Promise<T> {
    const { signal, timeoutMs, deadlineMs, isCounted } = options;
    const { calls, check, post } = this.#parts;
    const waiting = { signal, timeoutMs, deadlineMs, payload: isCounted === true ? null : payload };
    return calls.wait(REQUEST, waiting, (call) => {
      check(payload);
      post(new Proposal(call, payload, answer));
    });
  }

  /** As `add`, into the log of another node, which leads. The response is what the state machine of this node returns. */
  forward<T>(payload: Uint8Array, options: PendingOptions, answer: ResultMapper<T>): Promise<T> {
    const { signal, timeoutMs, deadlineMs } = options;
    const { calls, forward } = this.#parts;
    return calls.wait(REQUEST, { signal, timeoutMs, deadlineMs, payload }, (call) =>
      forward(new Proposal(call, payload, answer)),
    );
  }

  /** They waited for a leader, and this node has become it. */
  adopt(forwarded: readonly Proposal[]): void {
    const { calls, check, post } = this.#parts;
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
   * For another node, which applies them, too. Resolves with where each stands, which says nothing of whether it stays
   * there, or why it was not appended. Until they are applied they count as waiting here: others would wait for them.
   */
  appendForPeer(
    payloads: readonly Uint8Array[],
    options: PendingOptions,
    checkSent: (payload: Uint8Array) => void,
  ): Promise<Placement[]> {
    const { calls, check, post } = this.#parts;
    const { timeoutMs, deadlineMs } = options;
    const { promise, resolve } = Promise.withResolvers<Placement[]>();
    const places = new Array<Placement>(payloads.length);
    let missing = payloads.length;
    let refusal: Placement | null = null;
    for (const [at, payload] of payloads.entries()) {
      const onAppended = (place: Placement): void => {
        missing -= places[at] === undefined ? 1 : 0;
        places[at] ??= place;
        if (missing === 0) {
          resolve(places);
        }
      };
      let call: Call | null = null;
      try {
        if (refusal === null) {
          call = calls.open(REQUEST, { timeoutMs, deadlineMs, payload, caller: 'elsewhere' }, ignore, (error) =>
            onAppended({ error }),
          );
          checkSent(payload);
          check(payload);
          post(new Proposal(call, payload, null, onAppended));
        }
      } catch (error) {
        if (call === null) {
          refusal = { error };
        } else {
          calls.reject(call.id, error);
        }
      }
      // Where there is no room for one, there is none for those behind it.
      if (refusal !== null) {
        onAppended(refusal);
      }
    }
    return payloads.length === 0 ? Promise.resolve([]) : promise;
  }

  /** While the leader is asked to place something. Returns what is to be called when it has answered. */
  expectLogIds(): () => void {
    return this.#unclaimed.keepFrom(this.#applied.index);
  }

  /** The leader has it there; it may be applied here already. */
  onAppended(proposal: Proposal, at: LogId): void {
    const { call } = proposal;
    call.logId = at;
    if (at.index > this.#applied.index) {
      if (at.term < this.#applied.term) {
        this.#parts.calls.reject(call.id, this.#lostError());
      } else {
        this.#await(proposal, at.index);
      }
      return;
    }
    const result = this.#unclaimed.get(at.index);
    if (result === undefined) {
      this.#parts.calls.abandon(call.id, 'this node learned too late where the request stands');
    } else {
      this.#answer(proposal, result.logId, result.response);
    }
  }

  /** What goes to the core of a batch: what was given up meanwhile, or is overdue, is left out. */
  submit(batch: readonly Proposal[], nowMs: number): Uint8Array[] {
    const { calls } = this.#parts;
    const wanted: Proposal[] = [];
    for (const proposal of batch) {
      if (calls.markSubmitted(proposal.call.id, nowMs)) {
        wanted.push(proposal);
      }
    }
    this.#submitted.push(wanted);
    return wanted.map(({ payload }) => payload);
  }

  onProposed({ accepted, firstLogId, rejection }: Extract<Effect, { type: 'proposed' }>): void {
    const { calls, hint } = this.#parts;
    let { index } = firstLogId;
    const endIndex = index + accepted;
    for (const proposal of this.#submitted.shift() ?? []) {
      if (index < endIndex) {
        proposal.call.logId = logId(firstLogId.term, index);
        proposal.onAppended?.(proposal.call.logId);
        this.#await(proposal, index);
      } else if (rejection !== null) {
        calls.reject(proposal.call.id, rejectionError(rejection, hint().nodeId));
      }
      index += 1;
    }
  }

  /** Does anybody want the response to this entry, or may still want it? */
  isAwaited(index: LogIndex): boolean {
    return (this.#appended.get(index)?.answer ?? null) !== null || this.#unclaimed.areKept;
  }

  /** The entry was applied. The caller learns its response if it was its proposal that stands there. */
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
    this.#answer(proposal, applied, response, nowMs);
  }

  /** Everything up to there is applied. What came with a snapshot has no responses. */
  onApplied(applied: LogId): void {
    if (applied.index === this.#applied.index) {
      return;
    }
    this.#applied = applied;
    for (const { id } of this.#takeAppended(({ index }) => index <= applied.index)) {
      this.#parts.calls.abandon(id, 'this node got its state from another one meanwhile');
    }
  }

  /** There has been no leader for too long: what was appended may be committed when there is one again, or never. */
  abandonAppended(): void {
    for (const { id } of this.#takeAppended(() => true)) {
      this.#parts.calls.abandon(id, 'no node leads');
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

  /** Another leader may have had one there. It may still come back with that. */
  #await(proposal: Proposal, index: LogIndex): void {
    const before = this.#appended.set(index, proposal);
    if (before !== undefined) {
      this.#parts.calls.abandon(before.call.id, 'another leader has its own entry in its place');
    }
  }

  /** Terms only grow along the log: what an earlier leader had behind this entry is not committed, and never will be. */
  #dropOlder(applied: LogId): void {
    // There may be thousands: they share what they fail with.
    let error: NotLeaderError | null = null;
    for (const { id } of this.#takeAppended(({ index, term }) => index > applied.index && term < applied.term)) {
      error ??= this.#lostError();
      this.#parts.calls.reject(id, error);
    }
  }

  #answer({ call, answer }: Proposal, applied: LogId, response: unknown, nowMs?: number): void {
    const { calls } = this.#parts;
    if (!call.isWaiting) {
      return;
    }
    if (call.logId?.term !== applied.term) {
      this.#parts.calls.reject(call.id, this.#lostError());
      return;
    }
    try {
      calls.resolve(call.id, answer?.(call.logId, response), nowMs);
    } catch (error) {
      calls.reject(call.id, error);
    }
  }

  /** Another entry is committed where it stood: it was not applied, and may be proposed again. */
  #lostError(): NotLeaderError {
    const { nodeId, leaderId, leaderNode } = this.#parts.hint();
    return new NotLeaderError(nodeId, leaderId, leaderNode);
  }
}
