/**
 * Routes a local proposal to the leader. There are three routes:
 *
 * - On the leader, the proposal goes straight into the log.
 * - On a follower, it is forwarded in a batch, and the follower obtains the result by applying the entry.
 * - Otherwise it is sent alone with `propose`, whose response carries the result. This route serves retries after a
 *   leader change, traced proposals, `waitForLocalApply: false` and followers that lag too far.
 */

import type { PayloadResultMapper } from '../apply/result-codec.ts';
import { CALL_OPTIONS, type CallOptions, Deadline, NO_OPTIONS, type TimeLimit } from '../base/deadline.ts';
import { type ApplyFailedError, ConsensusError, IndeterminateError } from '../base/errors.ts';
import { isLeaderChange } from '../base/retry.ts';
import { BOOLEAN, type OptionRules } from '../base/validation.ts';
import { type Recover, Session, type SessionOptions } from '../client/session.ts';
import type { LogId } from '../core/ids.ts';
import type { ProposalOptions } from '../engine/proposals.ts';
import type { Runtime } from '../engine/runtime.ts';
import { explainNonMember, isCoreLeader, retryOnLeader } from './leadership.ts';

/** The options of `ConsensusNode.propose`. */
export interface ProposeOptions extends CallOptions {
  /** If `false`, a node that is not the leader rejects with `NotLeaderError` instead of forwarding. Default `true`. */
  readonly forward?: boolean | undefined;
  /**
   * If `true` (the default), also waits until this node has applied the request, so that every later read here sees it,
   * even a stale one. If `false`, resolves as soon as the leader has applied it.
   */
  readonly waitForLocalApply?: boolean | undefined;
}

const PROPOSE_OPTIONS: OptionRules<ProposeOptions> = { ...CALL_OPTIONS, forward: BOOLEAN, waitForLocalApply: BOOLEAN };

interface Applied {
  readonly logId: LogId;
  readonly response: unknown;
}

/** @internal */
export class Proposer {
  readonly #runtime: Runtime;
  /** The number of proposals that are being forwarded or retried. */
  #forwarding = 0;
  #onIdle: (() => void) | null = null;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /**
   * Proposes `payload`, which must not be modified afterwards, and resolves with the result as mapped by `toResult`.
   * `recover` handles a failure; passing it in saves the caller a promise per proposal.
   */
  propose<T>(
    payload: Uint8Array,
    options: ProposeOptions,
    toResult: PayloadResultMapper<T>,
    recover: Recover<T, ProposeOptions> = rethrow,
  ): Promise<T> {
    const { tracing } = this.#runtime.forwarder;
    if (tracing !== null) {
      return tracing.trace('propose', null, () => this.#route(payload, options, toResult, recover));
    }
    return this.#route(payload, options, toResult, recover);
  }

  /** Creates a session that proposes through this node. `assertAvailable` throws if the node accepts no requests. */
  openSession<Request, Response>(
    options: SessionOptions,
    assertAvailable: () => void,
  ): Session<Request, Response, ProposeOptions> {
    const runtime = this.#runtime;
    const { codec, timers, stateMachine } = runtime.context;
    if (!stateMachine.supportsSessions) {
      throw new TypeError('sessions are unavailable: the durable state machine of this node does not store `records`');
    }
    return new Session(options, {
      timers,
      deadline: (given = NO_OPTIONS) => this.#deadline(given),
      encode: (request) => {
        assertAvailable();
        return codec.encodeForSession(request);
      },
      send: (payload, given = NO_OPTIONS, toResult, recover) => this.propose(payload, given, toResult, recover),
      isStopped: () => runtime.stopped !== null,
    });
  }

  /** Resolves when no proposal is being forwarded any longer, or at the deadline. */
  async drain(deadline: Deadline): Promise<void> {
    if (this.#forwarding === 0) {
      return;
    }
    await new Promise<void>((resolve) => {
      const timer = this.#runtime.context.timers.setTimer(deadline.remainingMs, resolve);
      this.#onIdle = () => {
        timer.cancel();
        resolve();
      };
    });
  }

  #deadline(options: ProposeOptions): Deadline {
    const { clock, config } = this.#runtime.context;
    return new Deadline(clock, options, config.proposeTimeoutMs, PROPOSE_OPTIONS);
  }

  #route<T>(
    payload: Uint8Array,
    options: ProposeOptions,
    toResult: PayloadResultMapper<T>,
    recover: Recover<T, ProposeOptions>,
  ): Promise<T> {
    const deadline = this.#deadline(options);
    const onFailure = (error: unknown): T | Promise<T> =>
      recover(explainNonMember(this.#runtime, error), payload, options, deadline);
    if (options.forward === false) {
      return this.#appendLocally(payload, deadline, toResult).catch(onFailure);
    }
    const waitsForApply = options.waitForLocalApply !== false;
    if (!isCoreLeader(this.#runtime)) {
      return this.#forward(payload, deadline, toResult, waitsForApply).catch(onFailure);
    }
    return this.#appendLocally(payload, deadline, toResult).catch((error: unknown) =>
      isLeaderChange(error)
        ? this.#sendAlone(payload, deadline, toResult, waitsForApply).catch(onFailure)
        : onFailure(error),
    );
  }

  #appendLocally<T>(payload: Uint8Array, options: ProposalOptions, toResult: PayloadResultMapper<T>): Promise<T> {
    const { group, responses } = this.#runtime.context;
    return group.proposals.add(payload, options, responses.copying(toResult, payload));
  }

  async #forward<T>(
    payload: Uint8Array,
    deadline: Deadline,
    toResult: PayloadResultMapper<T>,
    waitsForApply: boolean,
  ): Promise<T> {
    const { group, responses } = this.#runtime.context;
    if (waitsForApply && this.#runtime.forwarder.tracing === null) {
      this.#forwarding += 1;
      try {
        return await group.proposals.forward(payload, deadline, responses.copying(toResult, payload));
      } catch (error) {
        if (!isLeaderChange(error) || deadline.remainingMs === 0) {
          throw error;
        }
      } finally {
        this.#onForwarded();
      }
    }
    return await this.#sendAlone(payload, deadline, toResult, waitsForApply);
  }

  /** Retries only after errors that guarantee that the proposal was not applied. */
  async #sendAlone<T>(
    payload: Uint8Array,
    deadline: Deadline,
    toResult: PayloadResultMapper<T>,
    waitsForApply: boolean,
  ): Promise<T> {
    const runtime = this.#runtime;
    const { clock } = runtime.context;
    const { admission } = runtime.group;
    deadline.signal?.throwIfAborted();
    const admitted = admission.enter(
      payload,
      deadline.rest.timeoutMs,
      clock.nowMs(),
      waitsForApply ? 'here' : 'passing',
    );
    let hasSucceeded = false;
    this.#forwarding += 1;
    try {
      const { logId, response } = await retryOnLeader(runtime, deadline, () =>
        isCoreLeader(runtime)
          ? this.#appendLocally(payload, { ...deadline.rest, isCounted: true }, toApplied)
          : this.#callLeader(payload, deadline.rest),
      );
      if (waitsForApply) {
        await this.#whenApplied(logId, deadline);
      }
      hasSucceeded = true;
      return toResult(logId, response, payload);
    } catch (error) {
      // A request whose `apply` threw may still have changed the state, so later reads here must see it too.
      if (waitsForApply && isApplyFailed(error)) {
        await this.#whenApplied(error.logId, deadline).catch(() => undefined);
      }
      throw error;
    } finally {
      admission.leave(admitted, hasSucceeded ? clock.nowMs() : null);
      this.#onForwarded();
    }
  }

  async #callLeader(payload: Uint8Array, limit: TimeLimit): Promise<Applied> {
    const { forwarder, context } = this.#runtime;
    const result = await forwarder.call('propose', { payload, trace: forwarder.tracing?.carrier() }, limit);
    return toApplied(result.logId, context.responses.decode(result.logId, result.payload));
  }

  /** The leader has applied the request, so no error from here on may imply that it had no effect. */
  async #whenApplied(logId: LogId, deadline: Deadline): Promise<void> {
    try {
      await this.#runtime.group.reads.whenApplied(logId.index, deadline.rest);
    } catch (cause) {
      const reason = 'the leader applied the request, but this node has not applied it yet';
      throw new IndeterminateError(reason, { logId, cause, isApplied: true });
    }
  }

  #onForwarded(): void {
    this.#forwarding -= 1;
    if (this.#forwarding === 0) {
      this.#onIdle?.();
    }
  }
}

function rethrow(error: unknown): never {
  throw error;
}

function toApplied(logId: LogId, response: unknown): Applied {
  return { logId, response };
}

function isApplyFailed(error: unknown): error is ApplyFailedError {
  return ConsensusError.is(error) && error.code === 'APPLY_FAILED';
}
