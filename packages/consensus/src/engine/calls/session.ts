/** Client sessions: a request is applied at most once, however often it is sent (thesis §6.3). */

import { abortable, whenAborted } from '../../base/abort.ts';
import { type Deadline, withTimeout } from '../../base/deadline.ts';
import type { ErrorCode } from '../../base/errors.ts';
import { BusyError, ConsensusError, IndeterminateError, SessionExpiredError, TimeoutError } from '../../base/errors.ts';
import type { Timers } from '../../base/ports/clock.ts';
import { isLeaderChange, isTransient, retry } from '../../base/retry.ts';
import { checkOptions, integerAtLeast, type OptionRules } from '../../base/validation.ts';
import {
  encodeClose,
  encodeRegistration,
  isInSession,
  numberIn,
  putSessionHeader,
  UNACKNOWLEDGED_MAX,
} from '../../codec/session-bytes.ts';
import type { LogId } from '../../core/ids.ts';

/** The options of `ConsensusNode.session` and `ConsensusClient.session`. */
export interface SessionOptions {
  /**
   * How long the cluster retains an idle session, in ms, measured by the timestamps of log entries. It should exceed
   * the timeout of requests, and must be at least 100. Default 600,000 (ten minutes).
   */
  readonly ttlMs?: number | undefined;
}

/** The options that every `Session.propose` accepts. A node's session also accepts the other `ProposeOptions`. */
export interface SessionCallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Builds the caller's result from the response and the payload that was proposed. */
export type SessionResultMapper<T> = (logId: LogId, response: unknown, payload: Uint8Array) => T;

/** Handles a failed proposal, possibly by retrying it. */
export type Recover<T, Options> = (
  error: unknown,
  payload: Uint8Array,
  options: Options,
  deadline: Deadline,
) => T | Promise<T>;

/** Numbers the requests of a session. */
export interface RequestNumbers {
  /**
   * Writes the session header with the next number into `payload`.
   * @param reserved - How many of the numbers that may be pending are left for other requests.
   * @throws BusyError if the number would be too far ahead of the oldest pending one
   */
  assign(payload: Uint8Array, reserved?: number): void;
}

export interface SessionDeps<Options extends SessionCallOptions> {
  readonly timers: Timers;
  /** Validates the options of a call and starts its deadline. */
  readonly deadline: (options: Options | undefined) => Deadline;
  /** Encodes a request, leaving space for the session header. Throws if it cannot be sent at all. */
  readonly encode: (request: unknown) => Uint8Array;
  /**
   * Proposes a payload. It retries only attempts that certainly were not applied. `first` is given when a request
   * is first sent: it must then get a number before its first attempt, and `recover` handles its failure.
   */
  readonly send: <T>(
    payload: Uint8Array,
    options: Options | undefined,
    toResult: SessionResultMapper<T>,
    first?: { readonly numbers: RequestNumbers; readonly recover: Recover<T, Options> },
  ) => Promise<T>;
  /** True once the node has stopped or the client is closed. */
  readonly isStopped: () => boolean;
  /** Aborts when the node stops. */
  readonly stopSignal?: AbortSignal;
  /** The error of the latest failed attempt to reach the cluster, if known. */
  readonly lastError?: () => Error | null;
}

interface SessionCall<Options> {
  /** The encoded request. It contains the request's sequence number once one is assigned. */
  readonly payload: Uint8Array;
  readonly options: Options | undefined;
  readonly deadline: Deadline;
}

/** A registered session. Its requests share `toResult` and `recover`, to avoid allocating closures per request. */
interface Registration<Response, Options> {
  readonly numbers: SequenceNumbers;
  readonly toResult: SessionResultMapper<Response>;
  readonly recover: Recover<Response, Options>;
}

/** `ttlMs` has a minimum, because a session that expired before its first request would register again forever. */
const SESSION_OPTIONS: OptionRules<SessionOptions> = { ttlMs: integerAtLeast(100) };

const DEFAULT_SESSION_TTL_MS = 600_000;

/** The pause between retries. The first retry of a request is immediate. */
const PAUSE_MS = 20;

/** The timeout of `close`. It is short, because a shutdown must not wait long for an unreachable cluster. */
const CLOSE_TIMEOUT_MS = 500;

/**
 * Proposes requests that are applied at most once and return their original response, even if leaders or connections are
 * lost (thesis §6.3). Created by `ConsensusNode.session` and `ConsensusClient.session`.
 *
 * Up to 4,096 requests may be in flight. They may be applied in any order, because a later request can overtake a retry.
 * The session registers with its first request, and again after it has expired.
 */
export class Session<Request, Response, Options extends SessionCallOptions = SessionCallOptions> {
  readonly #deps: SessionDeps<Options>;
  readonly #ttlMs: number;
  #registration: Registration<Response, Options> | null = null;
  #registering: Promise<Registration<Response, Options>> | null = null;
  #closing: Promise<void> | null = null;

  /** @internal */
  constructor(options: SessionOptions, deps: SessionDeps<Options>) {
    checkOptions('a session', options, SESSION_OPTIONS);
    this.#deps = deps;
    this.#ttlMs = options.ttlMs ?? DEFAULT_SESSION_TTL_MS;
  }

  /**
   * Like `ConsensusNode.propose`, but retries until the deadline while the outcome is unknown.
   * @param request - The request for the state machine.
   * @param options - `timeoutMs` covers all attempts.
   * @returns The state machine's response.
   * @throws `INDETERMINATE` if the outcome is still unknown at the deadline, or when the session expires. The request
   * will not be applied after this session's next request.
   * @throws `BUSY` on a node if 4,096 requests were made since the oldest pending request, and the errors of
   * `ConsensusNode.propose`. In a client, such a request waits.
   * @throws `SESSION_EXPIRED` after `close`; the request was not applied
   */
  propose(request: Request, options?: Options): Promise<Response> {
    try {
      const payload = this.#deps.encode(request);
      this.#assertOpen();
      return this.#registration === null
        ? this.#registerAndSend({ payload, options, deadline: this.#deps.deadline(options) })
        : this.#send(payload, options, this.#registration);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /**
   * Ends the session, so that the cluster discards its cached responses. Await its requests first: requests that are
   * still pending may fail. Idempotent. It waits for at most 500 ms and does not fail if the cluster is unreachable;
   * the session then expires after its `ttlMs`.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    const { send, isStopped } = this.#deps;
    if (this.#registration === null || isStopped()) {
      return;
    }
    // Safe: all other options are optional.
    const options = { timeoutMs: CLOSE_TIMEOUT_MS } as Options;
    try {
      await send(encodeClose(this.#registration.numbers.sessionId), options, () => undefined);
    } catch (error) {
      if (!ConsensusError.is(error)) {
        throw error;
      }
    }
  }

  #assertOpen(): void {
    if (this.#closing !== null) {
      throw new SessionExpiredError('this client session was closed');
    }
  }

  async #registerAndSend(call: SessionCall<Options>): Promise<Response> {
    this.#assertOpen();
    const registration = this.#registration ?? (await this.#register(call.deadline));
    return await this.#send(call.payload, withRemainingTime(call), registration);
  }

  #send(
    payload: Uint8Array,
    options: Options | undefined,
    registration: Registration<Response, Options>,
  ): Promise<Response> {
    try {
      return this.#deps.send(payload, options, registration.toResult, registration);
    } catch (error) {
      if (isInSession(payload)) {
        registration.numbers.release(numberIn(payload));
      }
      throw error;
    }
  }

  /** Handles the failure of a request's first attempt. */
  async #recover(
    call: SessionCall<Options>,
    registration: Registration<Response, Options>,
    firstError: unknown,
  ): Promise<Response> {
    const { send, isStopped } = this.#deps;
    const { payload, deadline } = call;
    const hasNumber = isInSession(payload);
    if (!hasNumber) {
      throw firstError;
    }
    if (codeOf(firstError) === 'SESSION_EXPIRED') {
      if (this.#registration === registration) {
        this.#registration = null;
      }
      // The only attempt so far was refused, so sending the request in a new session cannot apply it twice. Copy the
      // payload: it gets a new header, and a log may still reference the bytes that were sent.
      const copy = new Uint8Array(payload);
      putSessionHeader(copy, 0, 0, 0);
      return await this.#registerAndSend({ ...call, payload: copy });
    }
    const number = numberIn(payload);
    const mayRetry = isOutcomeUnknown(firstError) && deadline.remainingMs !== 0 && deadline.signal?.aborted !== true;
    if (!mayRetry || isStopped()) {
      registration.numbers.release(number);
      throw firstError;
    }
    const shouldRetry = (error: unknown): boolean =>
      isTransient(error) && !isApplied(error) && codeOf(error) !== 'SESSION_EXPIRED' && !isStopped();
    try {
      return await retry(deadline, { shouldRetry, pause: (each) => this.#pause(each) }, () =>
        send(payload, withRemainingTime(call), registration.toResult),
      );
    } catch (cause) {
      registration.numbers.release(number);
      if (isApplied(cause) || isOutcomeUnknown(cause)) {
        throw cause;
      }
      // Say the first attempt was applied but its response was lost, and the session expired before the retry. Passing
      // on `SESSION_EXPIRED` would tell the caller that the request was not applied.
      const reason = codeOf(cause) === 'SESSION_EXPIRED' ? 'the client session expired' : 'the retries failed';
      throw new IndeterminateError(`${reason}, and an earlier attempt may have been applied`, { cause });
    }
  }

  /**
   * Registers the session. Concurrent calls share one attempt, which has the default timeout. If that attempt times
   * out, a call with time left starts another. A call that fails here has not sent its request, so it never fails with
   * `INDETERMINATE`.
   */
  async #register(deadline: Deadline): Promise<Registration<Response, Options>> {
    const { timers, isStopped, lastError } = this.#deps;
    const shouldRetry = (error: unknown): boolean => {
      if (isStopped()) {
        return false;
      }
      const code = codeOf(error);
      return isLeaderChange(error) || isOutcomeUnknown(error) || code === 'TIMEOUT' || code === 'NO_CLUSTER';
    };
    return await withTimeout(timers, deadline.rest, async (signal) => {
      try {
        return await retry(deadline, { shouldRetry, pause: (each) => this.#pause(each) }, () => {
          this.#registering ??= this.#startRegistration();
          return abortable(this.#registering, signal);
        });
      } catch (error) {
        deadline.signal?.throwIfAborted();
        const hasTimedOut = error === signal.reason || isOutcomeUnknown(error);
        if (!hasTimedOut) {
          throw error;
        }
        const cause = lastError?.() ?? null;
        const outcome = cause === null ? 'nothing was changed' : `nothing was changed (${cause.message})`;
        throw new TimeoutError('registering a client session', deadline.timeoutMs, outcome);
      }
    });
  }

  /** Waits between two attempts. A stop ends the wait, so that no timer outlives the node; the next attempt then fails. */
  async #pause({ remainingMs, signal }: Deadline): Promise<void> {
    const { timers, stopSignal } = this.#deps;
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = timers.setTimer(Math.min(PAUSE_MS, remainingMs), resolve);
    const stopListening = stopSignal && whenAborted(stopSignal, resolve);
    try {
      await abortable(promise, signal);
    } finally {
      timer.cancel();
      stopListening?.();
    }
  }

  #startRegistration(): Promise<Registration<Response, Options>> {
    const registering = this.#deps.send(encodeRegistration(this.#ttlMs), undefined, ({ index: sessionId }) => {
      const numbers = new SequenceNumbers(sessionId);
      const registration: Registration<Response, Options> = {
        numbers,
        toResult: (_logId, response, payload) => {
          numbers.release(numberIn(payload));
          // Safe: the state machine returns a Response for a Request.
          return response as Response;
        },
        recover: (error, payload, options, deadline) =>
          this.#recover({ payload, options, deadline }, registration, error),
      };
      this.#registration = registration;
      return registration;
    });
    return registering.finally(() => {
      this.#registering = null;
    });
  }
}

/** Assigns the sequence numbers of a session, and tracks which requests are still pending. */
class SequenceNumbers implements RequestNumbers {
  readonly sessionId: number;
  #last = 0;
  /** No request up to this number is pending. The cluster discards their cached responses. */
  #acknowledgedUpTo = 0;
  /** The numbers above `#acknowledgedUpTo` that were released out of order. */
  readonly #released = new Set<number>();

  constructor(sessionId: number) {
    this.sessionId = sessionId;
  }

  assign(payload: Uint8Array, reserved = 0): void {
    const countMax = UNACKNOWLEDGED_MAX - reserved;
    if (this.#last - this.#acknowledgedUpTo >= countMax) {
      const message = `this session has made ${countMax} requests since its oldest pending one; retry later`;
      throw new BusyError('session', message, PAUSE_MS);
    }
    this.#last += 1;
    putSessionHeader(payload, this.sessionId, this.#last, this.#acknowledgedUpTo);
  }

  /** Marks a request as no longer pending. Once the cluster learns this, it will never apply that request. */
  release(number: number): void {
    if (number !== this.#acknowledgedUpTo + 1) {
      this.#released.add(number);
      return;
    }
    this.#acknowledgedUpTo = number;
    while (this.#released.size > 0 && this.#released.has(this.#acknowledgedUpTo + 1)) {
      this.#acknowledgedUpTo += 1;
      this.#released.delete(this.#acknowledgedUpTo);
    }
  }
}

/** The options of a call's next attempt, whose timeout is the time that is left until the deadline. */
function withRemainingTime<Options>({ options, deadline }: SessionCall<Options>): Options {
  // Safe: all options are optional, and only the timeout changes.
  return { ...options, timeoutMs: deadline.rest.timeoutMs } as Options;
}

function codeOf(error: unknown): ErrorCode | null {
  return ConsensusError.is(error) ? error.code : null;
}

/** True if the request may have been applied, or may be applied later. */
function isOutcomeUnknown(error: unknown): boolean {
  return ConsensusError.is(error) && error.code === 'INDETERMINATE' && !error.isApplied;
}

/** True if the request was applied, and a retry would return the same error. */
function isApplied(error: unknown): boolean {
  const isAppliedWithoutResponse = codeOf(error) === 'INDETERMINATE' && !isOutcomeUnknown(error);
  return codeOf(error) === 'APPLY_FAILED' || isAppliedWithoutResponse;
}
