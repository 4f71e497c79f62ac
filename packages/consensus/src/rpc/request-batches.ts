/**
 * Requests that wait for a leader to put them into the log, in one list however many they are. Those of one turn travel
 * together; what certainly did not get there waits again.
 */

import { ConsensusError, IndeterminateError, NotLeaderError } from '../base/errors.ts';
import { fromRemoteFailure } from '../codec/remote-error.ts';
import type { NodeId } from '../core/ids.ts';
import type { Calls, PendingOptions } from '../engine/calls.ts';
import type { Proposal, Proposals } from '../engine/proposals.ts';
import type { LeaderHint } from '../engine/rejection-error.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import { type PeerRequest, type PeerResponse, PLACED_MAX } from '../ports/network.ts';

/** Large ones travel alone: others would wait for them. */
const BATCH_BYTES = 256 * 1024;

/** The leader is asked for no more at a time: a flood waits here, and does not hold up its event loop. */
const UNPLACED_MAX = 2048;

export interface RequestBatchesParts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly calls: Calls;
  readonly proposals: Proposals;
  readonly hint: () => LeaderHint;
  /** Asks whoever leads. */
  readonly ask: (makeRequest: (timeoutMs: number) => PeerRequest, options: PendingOptions) => Promise<PeerResponse>;
}

export class RequestBatches {
  readonly #parts: RequestBatchesParts;
  #waiting: Proposal[] = [];
  #unplaced = 0;
  #isScheduled = false;
  /** Why nothing is sent, for as long as this node takes the same one for the leader, or none. */
  #obstacle: { readonly leaderId: NodeId | null; readonly error: ConsensusError } | null = null;

  constructor(parts: RequestBatchesParts) {
    this.#parts = parts;
  }

  add(proposal: Proposal): void {
    proposal.call.lastError = this.#obstacleNow();
    this.#waiting.push(proposal);
    this.wake();
  }

  /** Every heartbeat interval: lets go of those whose callers have given up, and tries the same leader again. */
  look(): void {
    this.#waiting = this.#waiting.filter(({ call }) => call.isWaiting);
    this.#obstacle = null;
    this.wake();
  }

  /** There may be another leader, or room for more. */
  wake(): void {
    if (this.#isScheduled || !this.#maySend) {
      return;
    }
    this.#isScheduled = true;
    this.#parts.timers.scheduleImmediate(() => {
      this.#isScheduled = false;
      if (this.#maySend) {
        this.#send(this.#waiting.splice(0, UNPLACED_MAX - this.#unplaced));
        this.wake();
      }
    });
  }

  get #maySend(): boolean {
    return this.#waiting.length > 0 && this.#unplaced < UNPLACED_MAX && this.#obstacleNow() === null;
  }

  #obstacleNow(): ConsensusError | null {
    const { nodeId, leaderId } = this.#parts.hint();
    if (this.#obstacle?.leaderId !== leaderId) {
      this.#obstacle = leaderId === null ? { leaderId, error: new NotLeaderError(nodeId, null, null) } : null;
    }
    return this.#obstacle?.error ?? null;
  }

  #send(next: readonly Proposal[]): void {
    const { clock, calls, proposals, hint } = this.#parts;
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
      if (batch.length === PLACED_MAX || (batch.length > 0 && bytes + byteLength > BATCH_BYTES)) {
        void this.#place(batch);
        batch = [];
        bytes = 0;
      }
      batch.push(proposal);
      bytes += byteLength;
    }
    if (batch.length > 0) {
      void this.#place(batch);
    }
  }

  async #place(batch: readonly Proposal[]): Promise<void> {
    const { clock, calls, proposals, hint, ask } = this.#parts;
    const payloads = batch.map(({ payload }) => payload);
    const deadlineMs = Math.max(...batch.map(({ call }) => call.deadlineMs));
    const onAnswered = proposals.expectLogIds();
    const { leaderId } = hint();
    this.#unplaced += batch.length;
    try {
      const options = { timeoutMs: Math.max(1, Math.ceil(deadlineMs - clock.nowMs())) };
      const answer = await ask((timeoutMs) => ({ type: 'place', payloads, timeoutMs }), options);
      if (answer.type !== 'placed' || answer.places.length !== batch.length) {
        throw new IndeterminateError(`the leader answered "${answer.type}" to ${batch.length} requests`);
      }
      const { nodeId, leaderNode } = hint();
      for (const [at, place] of answer.places.entries()) {
        // A cast: there are as many.
        const proposal = batch[at] as Proposal;
        if ('index' in place) {
          proposals.onAppended(proposal, place);
        } else {
          // What it appended it would have placed.
          const context = { nodeId, peerAddr: leaderNode?.addr ?? 'the leader', mayHaveAppended: false };
          calls.reject(proposal.call.id, fromRemoteFailure(place, context));
        }
      }
    } catch (error) {
      this.#onFailure(batch, error, leaderId);
    } finally {
      onAnswered();
      this.#unplaced -= batch.length;
      this.wake();
    }
  }

  #onFailure(batch: readonly Proposal[], error: unknown, leaderId: NodeId | null): void {
    if (ConsensusError.is(error) && (error.code === 'NOT_LEADER' || error.code === 'UNREACHABLE')) {
      for (const { call } of batch) {
        call.mayHaveEffect = false;
        call.lastError = error;
      }
      this.#waiting.unshift(...batch);
      this.#obstacle = { leaderId, error };
      return;
    }
    const isTooLarge = ConsensusError.is(error) && error.code === 'PAYLOAD_TOO_LARGE';
    for (const proposal of batch) {
      if (isTooLarge && batch.length > 1) {
        // Nothing was sent; alone they may fit.
        void this.#place([proposal]);
      } else {
        this.#parts.calls.reject(proposal.call.id, error);
      }
    }
  }
}
