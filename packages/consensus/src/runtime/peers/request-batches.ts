/** Requests that the leader, which is another node, shall put into the log: those of one turn travel together. */
import { fromRemoteFailure } from '../../codec/remote-error.ts';
import { ConsensusError, IndeterminateError, NotLeaderError } from '../../errors.ts';
import type { CallOptions, Calls } from '../../group/calls.ts';
import type { Proposal, Proposals } from '../../group/proposals.ts';
import type { LeaderHint } from '../../group/refusal-error.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { PeerRequest, PeerResponse } from '../../ports/network.ts';
import { PLACED_MAX } from '../../ports/network.ts';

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
  readonly ask: (makeRequest: (timeoutMs: number) => PeerRequest, options: CallOptions) => Promise<PeerResponse>;
}

export class RequestBatches {
  readonly #parts: RequestBatchesParts;
  #waiting: Proposal[] = [];
  #unplaced = 0;

  constructor(parts: RequestBatchesParts) {
    this.#parts = parts;
  }

  /** @throws NotLeaderError while no leader is known */
  add(proposal: Proposal): void {
    const { timers, hint } = this.#parts;
    const { nodeId, leaderId } = hint();
    if (leaderId === null) {
      throw new NotLeaderError(nodeId, null, null);
    }
    this.#waiting.push(proposal);
    if (this.#waiting.length === 1) {
      timers.nextTurn(() => this.#send());
    }
  }

  /** Lets go of those whose callers have given up. */
  look(): void {
    this.#waiting = this.#waiting.filter(({ call }) => this.#parts.calls.isWaiting(call.id));
  }

  #send(): void {
    const { calls } = this.#parts;
    const wanted: Proposal[] = [];
    while (this.#waiting.length > 0 && wanted.length === 0 && this.#unplaced < UNPLACED_MAX) {
      const next = this.#waiting.splice(0, UNPLACED_MAX - this.#unplaced);
      wanted.push(...next.filter(({ call }) => calls.handOver(call.id)));
    }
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
    const onAnswered = proposals.expectPlaces();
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
          proposals.onPlaced(proposal, place);
        } else {
          // What it appended it would have placed.
          const context = { nodeId, peerAddr: leaderNode?.addr ?? 'the leader', mayHaveAppended: false };
          calls.reject(proposal.call.id, fromRemoteFailure(place, context));
        }
      }
    } catch (error) {
      const isTooLarge = ConsensusError.is(error) && error.code === 'PAYLOAD_TOO_LARGE';
      for (const proposal of batch) {
        if (isTooLarge && batch.length > 1) {
          // Nothing was sent; alone they may fit.
          void this.#place([proposal]);
        } else {
          calls.reject(proposal.call.id, error);
        }
      }
    } finally {
      onAnswered();
      this.#unplaced -= batch.length;
      if (this.#waiting.length > 0) {
        this.#parts.timers.nextTurn(() => this.#send());
      }
    }
  }
}
