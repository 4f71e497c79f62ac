/**
 * The pending calls of a group: proposals, reads, membership changes and internal waits. Each call ends exactly once:
 * with its result, at its deadline, when its signal aborts, or when the node stops. All deadlines share one timer.
 */

import { whenAborted } from '../../base/abort.ts';
import type { TimeLimit } from '../../base/deadline.ts';
import type { Environment } from '../../base/environment.ts';
import { BusyError, ConsensusError, IndeterminateError, TimeoutError } from '../../base/errors.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';
import { type AdmissionControl, type CallerLocation, Ticket } from './admission.ts';
import { ExpiryTimer } from './expiry-timer.ts';
import { IndexQueue } from './index-queue.ts';
import type { LeaderHint } from './rejection-error.ts';
import { SerialMap } from './serial-map.ts';

/** Describes what a call waits for. All calls of one kind share the same object. */
export interface CallKind {
  /** The subject of error messages, as in "the request did not finish in time". */
  readonly what: string;
  /**
   * True if the call may take effect as soon as it is made. If no result arrives, it fails with `IndeterminateError`.
   */
  readonly mayHaveEffect?: boolean;
  /** Describes the state after a timeout, for the error message. Default: nothing was changed. */
  readonly outcome?: string;
  /**
   * The counter of pending calls to which the call belongs. Reads are limited by `maxPendingReads`, and changes by
   * `CHANGES_MAX`.
   */
  readonly countedAs?: 'read' | 'request' | 'change';
}

const ignore = (): void => undefined;

/**
 * A pending call. The base class `Ticket` holds what admission control knows about it.
 *
 * Like the other per-request records, it is a class rather than an object literal. If the objects from one literal
 * survive a garbage collection, V8 allocates that literal's later objects in the old generation. From there they keep
 * everything that they refer to alive, and collections take ten times as long.
 */
export class Call extends Ticket {
  /** Identifies the call in inputs to the core and in the effects that complete it. `Calls.open` assigns it. */
  id = 0;
  readonly kind: CallKind;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  resolve: (value: unknown) => void = ignore;
  reject: (error: unknown) => void = ignore;
  /** True once the call may take effect. For a proposal, that is when it is passed to the core or forwarded. */
  mayHaveEffect: boolean;
  /** False once the call has ended. */
  isWaiting = true;
  /** True if the leader has applied the request, while the call still waits for this node to apply it. */
  isApplied = false;
  /** The last error that delayed the call. At the deadline it is reported instead of a `TimeoutError`. */
  lastError: Error | null = null;
  /** Removes the listener from the call's abort signal. */
  stopListening: (() => void) | null = null;

  /** `count` is the number of requests. `byteLength` starts at 0, and is set once there is a payload. */
  constructor(kind: CallKind, limit: TimeLimit, nowMs: number, count: number = 1) {
    super(0, count);
    this.kind = kind;
    this.deadlineMs = limit.deadlineMs ?? nowMs + limit.timeoutMs;
    this.timeoutMs = limit.timeoutMs;
    this.mayHaveEffect = kind.mayHaveEffect === true;
  }
}

export interface CallsDeps {
  readonly admission: AdmissionControl;
  readonly hint: () => LeaderHint;
}

type Reply = (message: Message) => void;

/**
 * The maximum number of unanswered peer requests that are tracked. The core may never respond to a request, so the
 * oldest are dropped at this limit.
 */
const PEER_REQUESTS_MAX = 16_384;

const CHANGES_MAX = 1024;

/** Between two runs, the expiry timer pauses 1 ms per this many pending calls, so that they expire in batches. */
const CALLS_PER_PAUSE_MS = 500;

export class Calls {
  readonly #env: Environment;
  readonly #deps: CallsDeps;
  readonly #expiryTimer: ExpiryTimer;
  readonly #calls = new SerialMap<Call>();
  #peerRequests = new SerialMap<Reply>();
  /**
   * The calls with IDs up to `#lastSortedId`. The "index" of each in this queue is its deadline. Calls are added only
   * when the expiry timer fires, so most calls end without ever being sorted.
   */
  readonly #byDeadline = new IndexQueue((id) => this.isWaiting(id));
  #lastSortedId = 0;
  #lastId = 0;
  readonly #counts = { read: 0, request: 0, change: 0 };
  #stopped: Error | null = null;
  #lastBusy: { readonly error: BusyError; readonly promise: Promise<never> } | null = null;

  constructor(env: Environment, deps: CallsDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#expiryTimer = new ExpiryTimer(env.clock, env.timers, (nowMs) => this.#expire(nowMs));
  }

  /** Registers a call and passes it to `start`, which begins the work. If `start` throws, the call is rejected. */
  wait<T>(kind: CallKind, limit: TimeLimit, start: (call: Call) => void): Promise<T> {
    // The time is needed only to compute a missing deadline.
    const nowMs = limit.deadlineMs === undefined ? this.#env.clock.nowMs() : 0;
    const call = new Call(kind, limit, nowMs);
    const promise = this.promise<T>(call);
    try {
      const isOpen = this.open(call, limit.signal);
      if (isOpen) {
        start(call);
      }
    } catch (error) {
      this.reject(call.id, error);
    }
    return promise;
  }

  /** Returns a promise that settles with the call. */
  promise<T>(call: Call): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      // Safe: the code that resolves the call knows its kind, and therefore its result type.
      call.resolve = resolve as Call['resolve'];
      call.reject = reject;
    });
  }

  /**
   * Registers a call. A proposal passes the location of its `caller`, and must have its `byteLength` set; it is then
   * subject to admission control. Returns false if the call was rejected instead: with `BusyError`, the signal's
   * reason, or the error that stopped the node.
   */
  open(call: Call, signal: AbortSignal | undefined, caller?: CallerLocation): boolean {
    const { kind, count, deadlineMs, timeoutMs } = call;
    if (this.#stopped !== null || signal?.aborted === true) {
      call.isWaiting = false;
      call.reject(this.#stopped ?? signal?.reason);
      return false;
    }
    try {
      this.#requireCapacity(kind);
      if (caller !== undefined) {
        const startedMs = deadlineMs - timeoutMs;
        this.#deps.admission.enter(call, timeoutMs, startedMs, caller);
      }
    } catch (error) {
      this.#countFailure(call, error);
      call.isWaiting = false;
      call.reject(error);
      return false;
    }
    this.#lastId += 1;
    call.id = this.#lastId;
    call.stopListening = signal === undefined ? null : this.#listen(call.id, signal);
    this.#calls.set(call.id, call);
    if (kind.countedAs !== undefined) {
      this.#counts[kind.countedAs] += count;
    }
    this.#expiryTimer.note(deadlineMs);
    return true;
  }

  /** Returns a rejected promise while admission control rejects all proposals, and `null` otherwise. */
  rejectIfOverloaded(): Promise<never> | null {
    const error = this.#deps.admission.rejection;
    if (error === null || this.#stopped !== null) {
      return null;
    }
    if (this.#lastBusy?.error !== error) {
      this.#lastBusy = { error, promise: Promise.reject(error) };
    }
    this.#env.observer.count('request.failed.BUSY', 1);
    // Return a derived promise, which rejects only after the caller has attached a handler. That is faster, because
    // Node.js tracks every promise that rejects without a handler.
    return this.#lastBusy.promise.then();
  }

  /** Registers a peer's request to the core, and returns the ID under which the core may `respond`. */
  registerPeerRequest(reply: Reply): number {
    this.#lastId += 1;
    this.#peerRequests.set(this.#lastId, reply);
    if (this.#peerRequests.size > PEER_REQUESTS_MAX) {
      this.#peerRequests.dropDisplaced();
    }
    return this.#lastId;
  }

  /**
   * Called just before a proposal is passed to the core or forwarded. Returns false if it must be dropped, because its
   * call has ended or because an overload has kept it queued for too long.
   */
  markSubmitted(id: number, nowMs: number): boolean {
    const call = this.#calls.get(id);
    if (call === undefined) {
      return false;
    }
    const rejection = call.caller === null ? null : this.#deps.admission.overdue(call, nowMs);
    if (rejection !== null) {
      this.reject(id, rejection);
      return false;
    }
    call.mayHaveEffect = true;
    return true;
  }

  /** Passes the core's response to the peer request or the call with this ID. Returns false if there is neither. */
  respond(id: number, message: Message): boolean {
    const reply = this.#peerRequests.take(id);
    if (reply === undefined) {
      return this.resolve(id, message);
    }
    reply(message);
    return true;
  }

  /** The number of pending calls of all kinds. */
  get size(): number {
    return this.#calls.size;
  }

  /** The number of pending proposals. */
  get requestCount(): number {
    return this.#counts.request;
  }

  /** The number of pending reads. */
  get readCount(): number {
    return this.#counts.read;
  }

  isWaiting(id: number): boolean {
    return this.#calls.get(id) !== undefined;
  }

  /** Returns false if the call had already ended. Callers that know the time pass `nowMs` to save a clock read. */
  resolve(id: number, value: unknown, nowMs?: number): boolean {
    const call = this.#take(id, 'resolved', nowMs);
    call?.resolve(value);
    return call !== undefined;
  }

  reject(id: number, error: unknown): void {
    const call = this.#take(id);
    if (call !== undefined) {
      this.#countFailure(call, error);
      call.reject(error);
    }
  }

  /** Ends a call whose caller has been answered in another way. It counts neither as a success nor as a failure. */
  cancel(id: number): void {
    this.#take(id);
  }

  /** Rejects a call with `IndeterminateError`: no result will arrive, and it may or may not have taken effect. */
  abandon(id: number, reason: string, cause?: unknown): void {
    const call = this.#take(id);
    if (call === undefined) {
      return;
    }
    const { leaderId, leaderNode } = this.#deps.hint();
    const { logId, isApplied } = call;
    const message = isApplied ? 'the leader applied the request, but this node has not applied it yet' : reason;
    const error = new IndeterminateError(message, { logId, leaderId, leaderNode, cause, isApplied });
    this.#countFailure(call, error);
    call.reject(error);
  }

  /** Abandons all pending calls of one kind. */
  abandonAll(kind: CallKind, reason: string): void {
    for (const call of this.#calls.values()) {
      if (call.kind === kind) {
        this.abandon(call.id, reason);
      }
    }
  }

  /** Ends all pending calls, and rejects all future calls with `error`. */
  stop(error: Error): void {
    this.#stopped = error;
    for (const { id, kind } of this.#calls.values()) {
      this.#end(id, `the node stopped before ${kind.what} was decided`, error);
    }
    this.#peerRequests = new SerialMap();
    this.#expiryTimer.stop();
  }

  /** Counts failed proposals and reads by error code. */
  #countFailure({ kind: { countedAs }, count }: Call, error: unknown): void {
    if (countedAs === 'read' || countedAs === 'request') {
      this.#env.observer.count(`${countedAs}.failed.${ConsensusError.is(error) ? error.code : 'ABORTED'}`, count);
    }
  }

  #requireCapacity({ countedAs }: CallKind): void {
    const { read, change } = this.#counts;
    if (countedAs === 'read' && read >= this.#env.config.maxPendingReads) {
      throw new BusyError('maxPendingReads', `overloaded: ${read} reads are pending; retry later`);
    }
    if (countedAs === 'change' && change >= CHANGES_MAX) {
      throw new BusyError(
        'changes',
        `${change} membership changes or leadership transfers are pending; make one at a time`,
      );
    }
  }

  #listen(id: number, signal: AbortSignal): () => void {
    return whenAborted(signal, () =>
      this.#end(id, `the caller stopped waiting for ${this.#calls.get(id)?.kind.what}`, signal.reason),
    );
  }

  /** Ends a call that has no result. It is rejected with `error` only if it certainly had no effect. */
  #end(id: number, reason: string, error: unknown): void {
    if (this.#calls.get(id)?.mayHaveEffect === true) {
      this.abandon(id, reason, error);
    } else {
      this.reject(id, error);
    }
  }

  /** Unregisters a call, which the caller must then settle. Returns `undefined` if it had already ended. */
  #take(id: number, outcome?: 'resolved', nowMs?: number): Call | undefined {
    const call = this.#calls.take(id);
    if (call === undefined) {
      return undefined;
    }
    call.isWaiting = false;
    if (call.kind.countedAs !== undefined) {
      this.#counts[call.kind.countedAs] -= call.count;
    }
    const { clock, observer } = this.#env;
    const { admission } = this.#deps;
    let respondedMs: number | null = null;
    if (outcome === 'resolved' && call.kind.countedAs === 'request') {
      respondedMs = nowMs ?? clock.nowMs();
      const remainingMs = call.deadlineMs - respondedMs;
      const elapsedMs = call.timeoutMs - remainingMs;
      observer.record('propose.ms', elapsedMs);
    }
    if (call.caller !== null) {
      admission.leave(call, respondedMs);
    }
    call.stopListening?.();
    return call;
  }

  /** Ends the calls whose deadlines have passed, and returns the time at which to run again. */
  #expire(nowMs: number): number {
    for (const { id, deadlineMs } of this.#calls.valuesIn(this.#lastSortedId + 1, this.#lastId + 1)) {
      this.#byDeadline.add(deadlineMs, id);
    }
    this.#lastSortedId = this.#lastId;
    let id = this.#byDeadline.take(nowMs);
    while (id !== null) {
      const call = this.#calls.get(id);
      if (call?.mayHaveEffect === true) {
        this.abandon(id, `${call.kind.what} was not decided within ${call.timeoutMs} ms`);
      } else if (call !== undefined) {
        this.reject(id, call.lastError ?? new TimeoutError(call.kind.what, call.timeoutMs, call.kind.outcome));
      }
      id = this.#byDeadline.take(nowMs);
    }
    const nextDeadlineMs = this.#byDeadline.firstIndex();
    const pauseMs = Math.floor(this.#calls.size / CALLS_PER_PAUSE_MS);
    return Math.max(nextDeadlineMs, nowMs + pauseMs);
  }
}

/** Calls that wait for a growing log index, such as the applied index, to reach a given value. */
export class IndexWaiters {
  readonly #calls: Calls;
  readonly #queue: IndexQueue;

  constructor(calls: Calls) {
    this.#calls = calls;
    this.#queue = new IndexQueue((id) => calls.isWaiting(id));
  }

  get isEmpty(): boolean {
    return this.#queue.firstIndex() === Number.POSITIVE_INFINITY;
  }

  /** Resolves at the first `advance` to `index` or beyond. */
  wait(kind: CallKind, index: LogIndex, options: TimeLimit): Promise<void> {
    return this.#calls.wait(kind, options, ({ id }) => this.#queue.add(index, id));
  }

  advance(index: LogIndex): void {
    let id = this.#queue.take(index);
    while (id !== null) {
      this.#calls.resolve(id, undefined);
      id = this.#queue.take(index);
    }
  }
}
