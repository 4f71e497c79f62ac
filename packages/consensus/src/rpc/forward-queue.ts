/**
 * The queue of proposals that a follower forwards to the leader. Proposals from one event-loop tick are sent as one
 * batch. A batch that certainly was not appended returns to the queue.
 */

import { ConsensusError, IndeterminateError, NotLeaderError } from '../base/errors.ts';
import { isLeaderChange } from '../base/retry.ts';
import { fromRemoteFailure } from '../codec/remote-error.ts';
import { logId, type NodeId } from '../core/ids.ts';
import type { Calls } from '../engine/calls.ts';
import type { Proposal, Proposals } from '../engine/proposals.ts';
import type { LeaderHint } from '../engine/rejection-error.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import { FORWARD_BATCH_MAX, type ForwardResult, type ResponseOf } from './methods.ts';

/** A proposal above this size is sent alone, so that small ones do not wait for it. */
const BATCH_BYTES = 256 * 1024;

/** The most proposals in flight. A burst queues on the follower instead of blocking the leader's event loop. */
const IN_FLIGHT_MAX = 2048;

export interface ForwardQueueDeps {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly calls: Calls;
  readonly proposals: Proposals;
  readonly hint: () => LeaderHint;
  /** Calls `forward` on the leader. */
  readonly send: (payloads: readonly Uint8Array[], timeoutMs: number) => Promise<ResponseOf<'forward'>>;
}

export class ForwardQueue {
  readonly #deps: ForwardQueueDeps;
  #waiting: Proposal[] = [];
  #inFlight = 0;
  #isScheduled = false;
  /** The error that pauses sending until the leader changes or the next tick. */
  #paused: { readonly leaderId: NodeId | null; readonly error: ConsensusError } | null = null;

  constructor(deps: ForwardQueueDeps) {
    this.#deps = deps;
  }

  add(proposal: Proposal): void {
    proposal.call.lastError = this.#pauseReason();
    this.#waiting.push(proposal);
    this.wake();
  }

  /** Drops the proposals that have timed out or were aborted, and retries the same leader. */
  tick(): void {
    this.#waiting = this.#waiting.filter(({ call }) => call.isWaiting);
    this.#paused = null;
    this.wake();
  }

  /** Schedules a send if one is possible. Call when the leader may have changed. */
  wake(): void {
    if (this.#isScheduled || !this.#maySend) {
      return;
    }
    this.#isScheduled = true;
    this.#deps.timers.scheduleImmediate(() => {
      this.#isScheduled = false;
      if (this.#maySend) {
        this.#flush(this.#waiting.splice(0, IN_FLIGHT_MAX - this.#inFlight));
        this.wake();
      }
    });
  }

  get #maySend(): boolean {
    return this.#waiting.length > 0 && this.#inFlight < IN_FLIGHT_MAX && this.#pauseReason() === null;
  }

  #pauseReason(): ConsensusError | null {
    const { nodeId, leaderId } = this.#deps.hint();
    if (this.#paused?.leaderId !== leaderId) {
      this.#paused = leaderId === null ? { leaderId, error: new NotLeaderError(nodeId, null, null) } : null;
    }
    return this.#paused?.error ?? null;
  }

  #flush(next: readonly Proposal[]): void {
    const { clock, calls, proposals, hint } = this.#deps;
    const { nodeId, leaderId } = hint();
    if (leaderId === nodeId) {
      proposals.adopt(next);
      return;
    }
    const nowMs = clock.nowMs();
    const wanted = next.filter(({ call }) => calls.markSubmitted(call.id, nowMs));
    let batch: Proposal[] = [];
    let bytes = 0;
    for (const proposal of wanted) {
      const { byteLength } = proposal.payload;
      if (batch.length === FORWARD_BATCH_MAX || (batch.length > 0 && bytes + byteLength > BATCH_BYTES)) {
        void this.#send(batch);
        batch = [];
        bytes = 0;
      }
      batch.push(proposal);
      bytes += byteLength;
    }
    if (batch.length > 0) {
      void this.#send(batch);
    }
  }

  async #send(batch: readonly Proposal[]): Promise<void> {
    const { clock, proposals, hint, send } = this.#deps;
    const payloads = batch.map(({ payload }) => payload);
    const deadlineMs = Math.max(...batch.map(({ call }) => call.deadlineMs));
    const onResponse = proposals.expectLogIds();
    const { leaderId } = hint();
    this.#inFlight += batch.length;
    try {
      const { results } = await send(payloads, Math.max(1, Math.ceil(deadlineMs - clock.nowMs())));
      this.#onResults(batch, results);
    } catch (error) {
      this.#onFailure(batch, error, leaderId);
    } finally {
      onResponse();
      this.#inFlight -= batch.length;
      this.wake();
    }
  }

  #onResults(batch: readonly Proposal[], results: readonly ForwardResult[]): void {
    const { calls, proposals, hint } = this.#deps;
    const total = results.reduce((sum, { count }) => sum + count, 0);
    if (total !== batch.length) {
      throw new IndeterminateError(`the leader returned ${total} results for ${batch.length} proposals`);
    }
    let start = 0;
    for (const result of results) {
      const run = batch.slice(start, start + result.count);
      start += result.count;
      if ('first' in result) {
        for (const [offset, proposal] of run.entries()) {
          proposals.onAppended(proposal, logId(result.first.term, result.first.index + offset));
        }
        continue;
      }
      // The leader returns a log ID for every proposal that it appended.
      const context = { peerAddr: hint().leaderNode?.addr ?? 'the leader', mayHaveAppended: false };
      const error = fromRemoteFailure(result.error, context);
      for (const { call } of run) {
        calls.reject(call.id, error);
      }
    }
  }

  #onFailure(batch: readonly Proposal[], error: unknown, leaderId: NodeId | null): void {
    if (ConsensusError.is(error) && isLeaderChange(error)) {
      for (const { call } of batch) {
        call.mayHaveEffect = false;
        call.lastError = error;
      }
      this.#waiting.unshift(...batch);
      this.#paused = { leaderId, error };
      return;
    }
    const isTooLarge = ConsensusError.is(error) && error.code === 'PAYLOAD_TOO_LARGE';
    for (const proposal of batch) {
      if (isTooLarge && batch.length > 1) {
        // The batch was not sent. Each proposal may fit by itself.
        void this.#send([proposal]);
      } else {
        this.#deps.calls.reject(proposal.call.id, error);
      }
    }
  }
}
