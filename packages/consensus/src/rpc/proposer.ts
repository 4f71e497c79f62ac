/** Brings a request to the leader, here or elsewhere. */

import type { PayloadResultMapper } from '../apply/result-codec.ts';
import { CALL_OPTIONS, type CallOptions, Deadline } from '../base/call-options.ts';
import { type ApplyFailedError, type BusyError, ConsensusError, IndeterminateError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import type { Recover } from '../client/session.ts';
import type { LogId } from '../core/ids.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { ProposalOptions } from '../engine/proposals.ts';
import type { Runtime } from '../engine/runtime.ts';
import { explained, isCoreLeader } from './leadership.ts';
import { retry } from './retry.ts';

export interface ProposeOptions extends CallOptions {
  /** `false`: fail with `NotLeaderError` on a node that does not lead. Default true. */
  readonly forward?: boolean | undefined;
  /**
   * Also wait until this node has applied the request, so that the next read here sees it, however stale it may be.
   * Default true. `false` answers as soon as the leader has applied it.
   */
  readonly waitForLocalApply?: boolean | undefined;
}

export const PROPOSE_OPTIONS: OptionNames<ProposeOptions> = {
  ...CALL_OPTIONS,
  forward: 'flag?',
  waitForLocalApply: 'flag?',
};

/** @internal */
export class Proposer {
  readonly #runtime: Runtime;
  /** Requests on their way to a leader, and who waits for the last of them. */
  #following = 0;
  #onIdle: (() => void) | null = null;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /**
   * Resolves with what `answer` makes of the response of the state machine that applied the request, and its position.
   * The payload must not change any more. `recover` is given what it fails with: that costs less than a `catch` of its own.
   */
  propose<T>(
    payload: Uint8Array,
    options: ProposeOptions,
    answer: PayloadResultMapper<T>,
    recover: Recover<T, ProposeOptions> = rethrow,
  ): Promise<T> {
    const { tracing } = this.#runtime.forwarder;
    if (tracing !== null) {
      return tracing.trace('propose', null, () => this.#propose(payload, options, answer, recover));
    }
    return this.#propose(payload, options, answer, recover);
  }

  #propose<T>(
    payload: Uint8Array,
    options: ProposeOptions,
    answer: PayloadResultMapper<T>,
    recover: Recover<T, ProposeOptions>,
  ): Promise<T> {
    const { clock, config } = this.#runtime.context;
    const pending = new Deadline(clock, options, config.proposeTimeoutMs, PROPOSE_OPTIONS);
    const onFailure = (error: unknown): T | Promise<T> =>
      recover(explained(this.#runtime, error), payload, options, pending.deadlineMs);
    if (options.forward === false) {
      return this.#here(payload, pending, answer).catch(onFailure);
    }
    const isAwaitedHere = options.waitForLocalApply !== false;
    if (!isCoreLeader(this.#runtime)) {
      return this.#there(payload, pending, answer, isAwaitedHere).catch(onFailure);
    }
    return this.#here(payload, pending, answer).catch((error: unknown) =>
      // Refused within a turn: the deadline is still the one that was given.
      mayRetry(error) ? this.#follow(payload, pending, answer, isAwaitedHere).catch(onFailure) : onFailure(error),
    );
  }

  /** Resolves when no request is on its way to another node any more, or the time is over. */
  async drain(budget: Deadline): Promise<void> {
    if (this.#following === 0) {
      return;
    }
    await new Promise<void>((resolve) => {
      const timer = this.#runtime.context.timers.setTimer(budget.remainingMs, resolve);
      this.#onIdle = () => {
        timer.cancel();
        resolve();
      };
    });
  }

  #here<T>(payload: Uint8Array, options: ProposalOptions, answer: PayloadResultMapper<T>): Promise<T> {
    const { group, responses } = this.#runtime.context;
    return group.proposals.add(payload, options, responses.copying(answer, payload));
  }

  /**
   * The usual way of a node that does not lead. It applies the request, too: the leader need only say where it stands,
   * and those of one turn are asked for together.
   */
  async #there<T>(
    payload: Uint8Array,
    pending: Deadline,
    answer: PayloadResultMapper<T>,
    isAwaitedHere: boolean,
  ): Promise<T> {
    const { group, responses, clock } = this.#runtime.context;
    const { forwarder } = this.#runtime;
    if (isAwaitedHere && forwarder.tracing === null) {
      this.#following += 1;
      try {
        return await group.proposals.forward(payload, pending, responses.copying(answer, payload));
      } catch (error) {
        if (!mayRetry(error) || clock.nowMs() >= pending.deadlineMs) {
          throw error;
        }
      } finally {
        this.#leave();
      }
    }
    // Where there was an attempt, it took its part of the time.
    const timeoutMs = Math.max(1, pending.deadlineMs - clock.nowMs());
    return await this.#follow(payload, { signal: pending.signal, timeoutMs }, answer, isAwaitedHere);
  }

  async #onLeader(payload: Uint8Array, options: PendingOptions): Promise<ReturnType<typeof asProposed>> {
    const { forwarder, context } = this.#runtime;
    const result = await forwarder.call('propose', { payload, trace: forwarder.tracing?.carrier() }, options);
    return asProposed(result.logId, context.responses.decode(result.logId, result.payload));
  }

  #leave(): void {
    this.#following -= 1;
    if (this.#following === 0) {
      this.#onIdle?.();
    }
  }

  /** Asks whoever leads until one takes it. Only what was certainly not appended is asked again. */
  async #follow<T>(
    payload: Uint8Array,
    pending: PendingOptions,
    answer: PayloadResultMapper<T>,
    isAwaitedHere: boolean,
  ): Promise<T> {
    const runtime = this.#runtime;
    const budget = new Deadline(
      runtime.context.clock,
      { signal: pending.signal, timeoutMs: pending.timeoutMs },
      pending.timeoutMs,
    );
    const { admission } = runtime.group;
    const waiting = admission.enter(payload, pending.timeoutMs, budget.startedMs, isAwaitedHere ? 'here' : 'passing');
    let isAnswered = false;
    this.#following += 1;
    try {
      const { logId, response } = await retry({ runtime, budget, mayRetry }, () =>
        isCoreLeader(runtime)
          ? this.#here(payload, { ...budget.rest, isCounted: true }, asProposed)
          : this.#onLeader(payload, budget.rest),
      );
      if (isAwaitedHere) {
        await this.#whenAppliedHere(logId, budget);
      }
      isAnswered = true;
      return answer(logId, response, payload);
    } catch (error) {
      // It is applied all the same, and may have changed something. That is known, whatever becomes of this node.
      if (isAwaitedHere && isApplyFailed(error)) {
        await this.#whenAppliedHere(error.logId, budget).catch(() => undefined);
      }
      throw error;
    } finally {
      admission.leave(waiting, isAnswered ? runtime.context.clock.nowMs() : null);
      this.#leave();
    }
  }

  /** The request is applied by the leader: whatever keeps this node from it, no error may say that it was not. */
  async #whenAppliedHere(logId: LogId, budget: Deadline): Promise<void> {
    try {
      await this.#runtime.group.reads.whenApplied(logId.index, budget.rest);
    } catch (cause) {
      const reason = 'the leader applied the request, but this node did not get so far';
      throw new IndeterminateError(reason, { logId, cause, isApplied: true });
    }
  }
}

function rethrow(error: unknown): never {
  throw error;
}

const asProposed = (logId: LogId, response: unknown): { readonly logId: LogId; readonly response: unknown } => ({
  logId,
  response,
});

function isApplyFailed(error: unknown): error is ApplyFailedError {
  return ConsensusError.is(error) && error.code === 'APPLY_FAILED';
}

function mayRetry(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  if (error.code === 'BUSY') {
    return (error as BusyError).limit === 'transfer';
  }
  return error.code === 'NOT_LEADER' || error.code === 'UNREACHABLE';
}
