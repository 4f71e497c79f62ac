/** Gets a call answered by any node that can, within the caller's deadline. */

import { abortable } from '../base/abortable.ts';
import { deadlineSignal } from '../base/deadline-signal.ts';
import {
  type BusyError,
  type CompactedError,
  ConsensusError,
  IndeterminateError,
  type NotLeaderError,
  TimeoutError,
  type UnreachableError,
} from '../base/errors.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { PeerResponse } from '../ports/network.ts';
import {
  callError,
  encodeRequest,
  METHODS,
  type MethodName,
  type Reply,
  type RequestOf,
  unwrapResponse,
} from '../rpc/methods.ts';
import { Lines } from './connection-pool.ts';
import { Nodes } from './nodes.ts';
import type { ClientParts } from './options.ts';

export interface Question<Name extends MethodName> {
  readonly method: Name;
  readonly request: RequestOf<Name>;
  /** False if a partitioned node responds too, so that a response does not show that the node is current. */
  readonly provesFreshness?: boolean;
  /** If set, only this node may answer. */
  readonly address?: string | undefined;
  /** See `ClientCallOptions.isLongPoll`. */
  readonly isLongPoll?: boolean | undefined;
  /** For reads: such an answer is taken only if no other node has a better one. */
  readonly isLastResort?: (answer: Reply<Name>) => boolean;
}

/** How current the results of feeds and watches are. They retry indefinitely, so an outage does not end them. */
export interface Freshness {
  /** Milliseconds since the last sign that the source was current; `Infinity` before the first. */
  readonly staleMs: number;
  /** The failure that is being retried, or `null`. */
  readonly error: Error | null;
}

/** Nothing was done, and another node, or the same a moment later, may do it. */
const ELSEWHERE: ReadonlySet<string> = new Set([
  'NOT_LEADER',
  'UNREACHABLE',
  'PEER_REFUSED',
  'NO_CLUSTER',
  'COMPACTED',
]);

const PAUSE_MS = 100;

/** The timeout of a long poll after a failure. Only an answer shows that a node serves again, so it must come soon. */
const POLL_AFTER_FAILURE_MS = 1000;

export function closedError(): ConsensusError {
  return new ConsensusError('STOPPED', 'this client was closed: make another one');
}

export class Asker {
  readonly #parts: ClientParts;
  readonly #lines: Lines;
  readonly #nodes: Nodes;
  #isClosed = false;
  #lastFailure: unknown = null;
  #servedAtMs = Number.NEGATIVE_INFINITY;

  constructor(parts: ClientParts) {
    this.#parts = parts;
    this.#lines = new Lines(parts);
    this.#nodes = new Nodes(parts.clock, parts.endpoints);
  }

  /**
   * Resolves with the first answer. While nothing was changed, it retries until the deadline, then throws the last
   * failure.
   * @throws IndeterminateError when something may have been changed, but the answer is missing
   * @throws the signal's reason, before that
   */
  async call<Name extends MethodName>(question: Question<Name>, options: PendingOptions): Promise<Reply<Name>> {
    options.signal?.throwIfAborted();
    const { clock, timers } = this.#parts;
    const { signal, release } = deadlineSignal(timers, options);
    const attempt = newAttempt(signal, options.signal, clock.nowMs() + options.timeoutMs);
    let failure: unknown = null;
    try {
      for (;;) {
        try {
          if (question.address !== undefined && failure !== null) {
            await this.pause(signal);
          }
          const address = question.address ?? (await this.#whom(signal));
          const answer = await this.#askOne(address, question, attempt);
          if (question.provesFreshness !== false) {
            this.#lastFailure = null;
            this.#servedAtMs = clock.nowMs();
          }
          return question.isLastResort?.(answer) === true
            ? ((await this.#askRest(question, attempt)) ?? answer)
            : answer;
        } catch (error) {
          if (signal.aborted) {
            throw gaveUp(question, options, attempt.isSent, error === signal.reason ? failure : error);
          }
          if (this.#isClosed && METHODS[question.method].idempotent) {
            throw closedError();
          }
          if (this.#isClosed || attempt.isFinal || !mayGoOn(question, error)) {
            throw error;
          }
          if (attempt.compacted !== null && this.#nodes.addresses.every((address) => attempt.asked.has(address))) {
            throw attempt.compacted;
          }
          failure = error;
          this.#lastFailure = error;
        }
      }
    } finally {
      release();
    }
  }

  /** The last attempt's error message; `null` after a success. */
  get trouble(): string | null {
    return this.#lastFailure instanceof Error ? this.#lastFailure.message : null;
  }

  get freshness(): Freshness {
    const failure = this.#isClosed ? closedError() : this.#lastFailure;
    return { staleMs: this.#parts.clock.nowMs() - this.#servedAtMs, error: failure instanceof Error ? failure : null };
  }

  /** Waits before a retry. @throws ConsensusError `STOPPED` once the client is closed */
  async pause(signal: AbortSignal | undefined, ms: number = PAUSE_MS): Promise<void> {
    if (this.#isClosed) {
      throw closedError();
    }
    const { promise: isTime, resolve } = Promise.withResolvers<void>();
    const timer = this.#parts.timers.setTimer(ms, resolve);
    await (signal === undefined ? isTime : abortable(isTime, signal)).finally(() => timer.cancel());
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#lines.close();
  }

  /** Nodes that failed are not asked again at once. */
  async #whom(signal: AbortSignal): Promise<string> {
    const { address, inMs } = this.#nodes.next();
    if (inMs === 0) {
      return address;
    }
    await this.pause(signal, inMs);
    return this.#nodes.next().address;
  }

  /** Asks each node once that was not asked yet, until one has more than a last resort or the time is over. */
  async #askRest<Name extends MethodName>(question: Question<Name>, attempt: Attempt): Promise<Reply<Name> | null> {
    for (const address of this.#nodes.addresses.filter((other) => !attempt.asked.has(other))) {
      if (attempt.signal.aborted || this.#isClosed) {
        break;
      }
      const answer = await this.#askOne(address, question, attempt).catch(() => null);
      if (answer !== null && question.isLastResort?.(answer) !== true) {
        return answer;
      }
    }
    attempt.callerSignal?.throwIfAborted();
    return null;
  }

  async #askOne<Name extends MethodName>(
    address: string,
    question: Question<Name>,
    attempt: Attempt,
  ): Promise<Reply<Name>> {
    const { method } = question;
    const { signal } = attempt;
    const leftMs = Math.max(1, attempt.deadlineMs - this.#parts.clock.nowMs());
    const isShortened = question.isLongPoll === true && this.#lastFailure !== null;
    const timeoutMs = isShortened ? Math.min(leftMs, POLL_AFTER_FAILURE_MS) : leftMs;
    attempt.asked.add(address);
    const request = encodeRequest(method, question.request, timeoutMs);
    const line = this.#lines.to(address, ({ addresses }) => this.#nodes.learn(addresses));
    let answer: PeerResponse;
    try {
      const connection = await abortable(line, signal);
      attempt.isSent = true;
      answer = await connection.request(request, { signal });
    } catch (error) {
      const code = ConsensusError.is(error) ? error.code : null;
      attempt.isSent &&= code === null || code === 'INDETERMINATE';
      if (signal.aborted) {
        // A caller that changes its mind says nothing about a node that took the call. The line stays: others use it.
        if (!(attempt.isSent && attempt.callerSignal?.aborted === true)) {
          this.#nodes.passOver(address);
        }
      } else if (code !== 'BUSY' && code !== 'PAYLOAD_TOO_LARGE') {
        this.#lastFailure = error;
        this.#lines.drop(address, line);
        this.#nodes.onFailure(address, { isUnreachable: true, leader: null });
      }
      throw callError(method, error, address);
    }
    attempt.isSent = false;
    try {
      const reply = unwrapResponse(method, answer, address);
      this.#nodes.onAnswer(address, reply.leader);
      return reply;
    } catch (error) {
      // Safe: `unwrapResponse` throws nothing else.
      this.#onRemoteError(address, error as ConsensusError, METHODS[method].access === 'admin', attempt);
      throw error;
    }
  }

  #onRemoteError(address: string, failure: ConsensusError, isChange: boolean, attempt: Attempt): void {
    // The leader says this of the node that it was to add.
    attempt.isFinal = isChange && failure.code === 'PEER_REFUSED';
    attempt.compacted = failure.code === 'COMPACTED' ? (failure as CompactedError) : attempt.compacted;
    if (attempt.isFinal) {
      this.#nodes.onAnswer(address, null);
    } else if (ELSEWHERE.has(failure.code)) {
      // Only a NotLeaderError has one.
      const leader = (failure as Partial<NotLeaderError>).leaderNode?.addr ?? null;
      this.#nodes.onFailure(address, { isUnreachable: false, leader });
    } else if (failure.code === 'TIMEOUT' || failure.code === 'INDETERMINATE') {
      this.#nodes.passOver(address);
    }
  }
}

interface Attempt {
  /** Covers the whole call. */
  readonly signal: AbortSignal;
  readonly callerSignal: AbortSignal | undefined;
  readonly deadlineMs: number;
  /** Might a node have received it without our getting the answer? */
  isSent: boolean;
  /** Would every other node say the same? */
  isFinal: boolean;
  readonly asked: Set<string>;
  /** One node has purged the entry; others may still have it. */
  compacted: CompactedError | null;
}

function newAttempt(signal: AbortSignal, callerSignal: AbortSignal | undefined, deadlineMs: number): Attempt {
  return { signal, callerSignal, deadlineMs, isSent: false, isFinal: false, asked: new Set(), compacted: null };
}

function mayGoOn<Name extends MethodName>({ request }: Question<Name>, error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  if (error.code === 'UNREACHABLE' && typeof request === 'object' && 'address' in request) {
    // The leader does not reach the node that it was to add.
    return (error as UnreachableError).addr !== request.address;
  }
  const isUnderWay = error.code === 'BUSY' && (error as BusyError).limit === 'transfer';
  return ELSEWHERE.has(error.code) || isUnderWay;
}

/** The deadline passed, or the caller aborted. */
function gaveUp(
  { method }: { readonly method: MethodName },
  { signal, timeoutMs }: PendingOptions,
  isSent: boolean,
  failure: unknown,
): unknown {
  const isAborted = signal?.aborted === true;
  if (isSent && !METHODS[method].idempotent) {
    const reason = isAborted ? 'the caller aborted' : `no node answered within ${timeoutMs} ms`;
    return new IndeterminateError(reason, { cause: signal?.reason ?? failure });
  }
  return isAborted ? signal.reason : (failure ?? new TimeoutError('asking the cluster', timeoutMs));
}
