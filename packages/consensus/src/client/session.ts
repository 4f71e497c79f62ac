/** Requests that are applied once, however often they must be sent (thesis §6.3). */

import type { ErrorCode } from '../base/error-codes.ts';
import { ConsensusError, IndeterminateError, TimeoutError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import { whenAborted } from '../base/when-aborted.ts';
import { encodeRegistration, numberIn } from '../codec/session-bytes.ts';
import type { LogId } from '../core/ids.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import { RequestNumbers } from './request-numbers.ts';

export interface SessionOptions {
  /**
   * How long the cluster remembers an idle session, in ms of log time. It should exceed the timeout of requests, and
   * must be at least 100. Default 600,000 (ten minutes).
   */
  readonly ttlMs?: number | undefined;
}

/** A session that expires before its first request arrives would begin again and again. */
export const SESSION_OPTIONS: OptionNames<SessionOptions> = { ttlMs: 'count>=100?' };

export const DEFAULT_SESSION_TTL_MS = 600_000;

/** The options of a call; the sender may accept more. */
export interface SessionCallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Builds the caller's result from the response and the payload. */
export type SessionAnswer<T> = (logId: LogId, response: unknown, payload: Uint8Array) => T;

/** Takes over a failed request, to retry it. */
export type Recover<T, Options> = (
  error: unknown,
  payload: Uint8Array,
  options: Options,
  deadlineMs: number,
) => T | Promise<T>;

export interface SessionParts<Options extends SessionCallOptions> {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly ttlMs: number;
  readonly defaultTimeoutMs: number;
  /** As `encodeForSession`. @throws what keeps the request from being sent at all */
  readonly encode: (request: unknown) => Uint8Array;
  /** @throws TypeError, RangeError: `send` checks its options by itself, but is not always the first step */
  readonly checkOptions: (options: Options) => void;
  /** Brings it to the leader, and repeats only what was certainly not applied. */
  readonly send: <T>(
    payload: Uint8Array,
    options: Options | undefined,
    answer: SessionAnswer<T>,
    recover?: Recover<T, Options>,
  ) => Promise<T>;
  /** Will nothing be sent any more? */
  readonly isStopped: () => boolean;
  /** Why nobody answers at the moment, where that is known. */
  readonly trouble?: () => string | null;
}

/** A pending request. */
interface SessionCall<Options> {
  /** With its number, once it has one. */
  readonly payload: Uint8Array;
  readonly options: Options | undefined;
  readonly deadlineMs: number;
}

/** A registered session. All its requests share these functions. */
interface Registered<Response, Options> {
  readonly numbers: RequestNumbers;
  readonly answer: SessionAnswer<Response>;
  readonly recover: Recover<Response, Options>;
}

/** The pause between retries; the first retry is immediate. */
const PAUSE_MS = 20;

/**
 * Made by `ConsensusNode.session`. Up to 4,096 requests may be in flight, in any order. Each is applied at most once
 * and gets its original response, even if leaders or connections are lost. The session registers with its first
 * request, and again after it expires.
 */
export class Session<Request, Response, Options extends SessionCallOptions = SessionCallOptions> {
  readonly #parts: SessionParts<Options>;
  #registered: Registered<Response, Options> | null = null;
  #registering: Promise<Registered<Response, Options>> | null = null;

  /** @internal */
  constructor(parts: SessionParts<Options>) {
    this.#parts = parts;
  }

  /**
   * Like `ConsensusNode.propose`, but retries until the deadline when the outcome is unknown.
   * @throws IndeterminateError if it is still unknown at the deadline, or when the session expires. The request will
   *   not be applied after this session's next one
   */
  propose(request: Request, options?: Options): Promise<Response> {
    try {
      const payload = this.#parts.encode(request);
      return this.#registered === null
        ? this.#begin({ payload, options, deadlineMs: this.#parts.clock.nowMs() + this.#timeoutMs(options) })
        : this.#sendNew(payload, options, this.#registered);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async #begin(call: SessionCall<Options>): Promise<Response> {
    if (call.options !== undefined) {
      this.#parts.checkOptions(call.options);
    }
    const registered = this.#registered ?? (await this.#register(call));
    return await this.#sendNew(call.payload, this.#rest(call), registered);
  }

  #sendNew(
    payload: Uint8Array,
    options: Options | undefined,
    { numbers, answer, recover }: Registered<Response, Options>,
  ): Promise<Response> {
    const number = numbers.take();
    numbers.put(payload, number);
    try {
      return this.#parts.send(payload, options, answer, recover);
    } catch (error) {
      // It was not sent at all.
      numbers.end(number);
      throw error;
    }
  }

  /** Asks again as long as the outcome is unknown. */
  async #goOn(
    call: SessionCall<Options>,
    registered: Registered<Response, Options>,
    failure: unknown,
  ): Promise<Response> {
    const { numbers, answer } = registered;
    let error = failure;
    let mayBeApplied = false;
    for (let isFirst = true; ; isFirst = false) {
      const isExpired = codeOf(error) === 'SESSION_EXPIRED';
      if (isExpired && !mayBeApplied) {
        this.#registered = this.#registered === registered ? null : this.#registered;
        // Copied, because a log may still hold the bytes that were sent.
        return await this.#begin({ ...call, payload: new Uint8Array(call.payload) });
      }
      const isFinal = isAnswer(error) || (!mayBeApplied && !isUnknown(error));
      mayBeApplied ||= isUnknown(error);
      const canRetry = isUnknown(error) || (ConsensusError.is(error) && error.retry === 'safe' && !isExpired);
      if (isFinal || !canRetry || this.#isOver(call)) {
        numbers.end(numberIn(call.payload));
        throw isFinal || isUnknown(error) ? error : unknownAfter(error);
      }
      if (!isFirst) {
        await this.#pause();
      }
      try {
        return await this.#parts.send(call.payload, this.#rest(call), answer);
      } catch (next) {
        error = next;
      }
    }
  }

  /** All waiting calls share one registration. A call that fails here was not applied. */
  async #register(call: SessionCall<Options>): Promise<Registered<Response, Options>> {
    for (;;) {
      this.#registering ??= this.#startRegistration();
      try {
        return await this.#inTime(this.#registering, call);
      } catch (error) {
        const mayPass = isUnknown(error) || codeOf(error) === 'TIMEOUT' || this.#isNobodyThere(error);
        if (!mayPass || this.#isOver(call)) {
          throw isUnknown(error) ? this.#notBegun(call) : error;
        }
      }
    }
  }

  /** A client's registration has its own timeout, so a later one may still find a node. */
  #isNobodyThere(error: unknown): boolean {
    return (
      this.#parts.trouble !== undefined && ['UNREACHABLE', 'NO_CLUSTER', 'NOT_LEADER'].includes(codeOf(error) ?? '')
    );
  }

  #startRegistration(): Promise<Registered<Response, Options>> {
    const { send, ttlMs, defaultTimeoutMs } = this.#parts;
    // A cast: all options may be left out.
    const options = { timeoutMs: defaultTimeoutMs } as Options;
    const registering = send(encodeRegistration(ttlMs), options, ({ index }) => {
      this.#registered = this.#begun(new RequestNumbers(index));
      return this.#registered;
    });
    return registering.finally(() => {
      this.#registering = null;
    });
  }

  #begun(numbers: RequestNumbers): Registered<Response, Options> {
    const registered: Registered<Response, Options> = {
      numbers,
      answer: (_logId, response, payload) => {
        numbers.end(numberIn(payload));
        // What the state machine returned for a request is a Response.
        return response as Response;
      },
      recover: (error, payload, options, deadlineMs) => this.#goOn({ payload, options, deadlineMs }, registered, error),
    };
    return registered;
  }

  #inTime<T>(work: Promise<T>, call: SessionCall<Options>): Promise<T> {
    const signal = call.options?.signal;
    return new Promise((resolve, reject) => {
      const onTimeout = (): void => reject(this.#notBegun(call));
      const timer = this.#parts.timers.setTimer(this.#leftMs(call), onTimeout);
      const stopListening = signal === undefined ? null : whenAborted(signal, () => reject(signal.reason));
      if (signal?.aborted === true) {
        reject(signal.reason);
      }
      work.then(resolve, reject).finally(() => {
        timer.cancel();
        stopListening?.();
      });
    });
  }

  #notBegun(call: SessionCall<Options>): TimeoutError {
    const why = this.#parts.trouble?.() ?? null;
    const outcome = `nothing was changed${why === null ? '' : ` (${why})`}`;
    return new TimeoutError('beginning a client session', this.#timeoutMs(call.options), outcome);
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#parts.timers.setTimer(PAUSE_MS, resolve));
  }

  #isOver(call: SessionCall<Options>): boolean {
    return this.#leftMs(call) <= 0 || call.options?.signal?.aborted === true || this.#parts.isStopped();
  }

  #rest(call: SessionCall<Options>): Options {
    // A cast: only what was given is replaced.
    return { ...call.options, timeoutMs: Math.max(1, Math.ceil(this.#leftMs(call))) } as Options;
  }

  #leftMs(call: SessionCall<Options>): number {
    return call.deadlineMs - this.#parts.clock.nowMs();
  }

  #timeoutMs(options: Options | undefined): number {
    return options?.timeoutMs ?? this.#parts.defaultTimeoutMs;
  }
}

function codeOf(error: unknown): ErrorCode | null {
  return ConsensusError.is(error) ? error.code : null;
}

/** It may have been applied, or still may be. */
function isUnknown(error: unknown): boolean {
  return codeOf(error) === 'INDETERMINATE' && !(error as IndeterminateError).isApplied;
}

/** The request was applied, and this is all that will ever be known of it. */
function isAnswer(error: unknown): boolean {
  return codeOf(error) === 'APPLY_FAILED' || (codeOf(error) === 'INDETERMINATE' && !isUnknown(error));
}

function unknownAfter(cause: unknown): IndeterminateError {
  const reason = codeOf(cause) === 'SESSION_EXPIRED' ? 'the client session expired' : 'nobody took the request again';
  return new IndeterminateError(`${reason} before it was known whether an earlier attempt was applied`, { cause });
}
