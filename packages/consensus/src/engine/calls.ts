/**
 * Whatever waits for this node: each call ends once, by its answer, its deadline, its signal or the end of the node.
 */

import { Deadlines } from '../base/deadlines.ts';
import { BusyError, ConsensusError, IndeterminateError, TimeoutError } from '../base/errors.ts';
import { IndexQueue } from '../base/index-queue.ts';
import { SerialMap } from '../base/serial-map.ts';
import { whenAborted } from '../base/when-aborted.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { Message } from '../core/message.ts';
import type { Clock, Timers } from '../ports/clock.ts';
import type { Observer } from '../ports/telemetry.ts';
import type { AdmissionControl, CallerPlace, Waiting } from './admission.ts';
import type { LeaderHint } from './rejection-error.ts';

/** One call, while it waits. */

/** What a call waits for; one object for all calls of a kind. */
export interface CallKind {
  /** As in "the request did not finish in time". */
  readonly what: string;
  /**
   * May it be done although its answer is missing, from the beginning? Only `IndeterminateError` tells the truth then.
   */
  readonly mayHaveEffect?: boolean;
  /** What a deadline leaves behind. Default: nothing was changed. */
  readonly outcome?: string;
  /** Of reads, `maxPendingReads` may wait; of changes, `CHANGES_MAX`. */
  readonly countedAs?: 'read' | 'request' | 'change';
}

/** How the caller hears of the end. */
export interface Caller {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * A class, like the other records of a request while it waits. When the objects of a literal outlive a collection, V8 makes
 * later ones in the old generation, where they keep alive what they point to, and collections take ten times as long.
 */
export class Call implements Caller {
  /** Names it to whoever will answer. */
  readonly id: number;
  readonly awaited: CallKind;
  readonly deadlineMs: number;
  readonly timeoutMs: number;
  readonly resolve: Caller['resolve'];
  readonly reject: Caller['reject'];
  /** As in `CallKind`; a request becomes that when the core gets it. */
  mayHaveEffect: boolean;
  /** Until it is answered, or has ended otherwise. */
  isWaiting = true;
  /** Where it stands in the log, once it does. */
  logId: LogId | null = null;
  /** What kept it waiting. At its deadline, that says more than a `TimeoutError`. */
  lastError: Error | null = null;
  /** Its place in the admission. */
  waiting: Waiting | null = null;
  /** To its signal. */
  stopListening: (() => void) | null = null;

  constructor(id: number, awaited: CallKind, time: Pick<Call, 'deadlineMs' | 'timeoutMs'>, caller: Caller) {
    this.id = id;
    this.awaited = awaited;
    this.deadlineMs = time.deadlineMs;
    this.timeoutMs = time.timeoutMs;
    this.resolve = caller.resolve;
    this.reject = caller.reject;
    this.mayHaveEffect = awaited.mayHaveEffect === true;
  }
}

/** The options of a call, checked and with their defaults. */
export interface PendingOptions {
  readonly signal?: AbortSignal | undefined;
  /** Milliseconds from now. */
  readonly timeoutMs: number;
  /** When that is over, for callers that have looked at the clock. */
  readonly deadlineMs?: number | undefined;
}

export interface WaitOptions extends PendingOptions {
  /** A request that counts in the admission while it waits. */
  readonly payload?: Uint8Array | null;
  readonly caller?: CallerPlace;
}

export interface CallsParts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly config: Pick<ConsensusConfig, 'maxPendingReads'>;
  readonly admission: AdmissionControl;
  readonly observer: Observer;
  readonly hint: () => LeaderHint;
}

type Reply = (message: Message) => void;

/** Questions of peers that the core leaves unanswered (it may) are forgotten, oldest first. */
const QUESTIONS_MAX = 16_384;

const CHANGES_MAX = 1024;

/** Calls expire together, a millisecond later for each so many that wait: to wake up costs more than to end one. */
const SWEPT_PER_MS = 500;

export class Calls {
  readonly #parts: CallsParts;
  readonly #deadlines: Deadlines;
  readonly #calls = new SerialMap<Call>();
  #questions = new SerialMap<Reply>();
  /** By deadline, the calls up to `#sortedId` that were waiting when the timer fired. Most calls never get here. */
  readonly #sorted = new IndexQueue((id) => this.isWaiting(id));
  #sortedId = 0;
  #lastId = 0;
  readonly #counts = { read: 0, request: 0, change: 0 };
  #stopped: Error | null = null;
  #refused: { readonly error: BusyError; readonly promise: Promise<never> } | null = null;

  constructor(parts: CallsParts) {
    this.#parts = parts;
    this.#deadlines = new Deadlines(parts.clock, parts.timers, (nowMs) => this.#expire(nowMs));
  }

  /** Registers a call, and hands it to whoever will answer it by `start`; what that throws ends it. */
  wait<T>(awaited: CallKind, options: WaitOptions, start: (call: Call) => void): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      // The one who answers knows what was asked.
      const call = this.open(awaited, options, resolve as (value: unknown) => void, reject);
      try {
        start(call);
      } catch (error) {
        this.reject(call.id, error);
      }
    });
  }

  /** As `wait`, without a promise. @throws why the call is not taken */
  open(
    awaited: CallKind,
    options: WaitOptions,
    resolve: (value: unknown) => void,
    reject: (error: unknown) => void,
  ): Call {
    const { signal, timeoutMs, payload = null } = options;
    if (this.#stopped !== null) {
      throw this.#stopped;
    }
    signal?.throwIfAborted();
    const deadlineMs = options.deadlineMs ?? this.#parts.clock.nowMs() + timeoutMs;
    let waiting: Waiting | null = null;
    try {
      this.#requireRoom(awaited);
      if (payload !== null) {
        waiting = this.#parts.admission.enter(payload, timeoutMs, deadlineMs - timeoutMs, options.caller);
      }
    } catch (error) {
      this.#countFailure(awaited, error);
      throw error;
    }
    this.#lastId += 1;
    const id = this.#lastId;
    const call = new Call(id, awaited, { deadlineMs, timeoutMs }, { resolve, reject });
    call.waiting = waiting;
    call.stopListening = signal === undefined ? null : this.#listen(id, signal);
    this.#calls.set(id, call);
    if (awaited.countedAs !== undefined) {
      this.#counts[awaited.countedAs] += 1;
    }
    this.#deadlines.note(deadlineMs);
    return call;
  }

  /** The answer to a request while the admission refuses all of them; otherwise `null`. */
  rejectIfOverloaded(): Promise<never> | null {
    const error = this.#parts.admission.refusal;
    if (error === null || this.#stopped !== null) {
      return null;
    }
    if (this.#refused?.error !== error) {
      this.#refused = { error, promise: Promise.reject(error) };
    }
    this.#parts.observer.count('request.failed.BUSY', 1);
    // Node.js keeps a record of each promise that is rejected before it has a handler. This one fails a moment later.
    return this.#refused.promise.then();
  }

  /** Registers what a peer asks of the core, which answers with `answer`, or never. Returns the id. */
  registerPeerRequest(reply: Reply): number {
    this.#lastId += 1;
    this.#questions.set(this.#lastId, reply);
    if (this.#questions.size > QUESTIONS_MAX) {
      this.#questions.dropDisplaced();
    }
    return this.#lastId;
  }

  /**
   * The core gets the request of this call, or the leader. Returns whether anybody still waits. What an overload has kept
   * here for too long is refused instead, as CoDel does.
   */
  markSubmitted(id: number, nowMs: number): boolean {
    const call = this.#calls.get(id);
    if (call === undefined) {
      return false;
    }
    const refusal = call.waiting === null ? null : this.#parts.admission.overdue(call.waiting, nowMs);
    if (refusal !== null) {
      this.reject(id, refusal);
      return false;
    }
    call.mayHaveEffect = true;
    return true;
  }

  /** Brings a message of the core to where the question came from. Returns whether anybody waits for it. */
  respond(id: number, message: Message): boolean {
    const reply = this.#questions.take(id);
    if (reply === undefined) {
      return this.resolve(id, message);
    }
    reply(message);
    return true;
  }

  /** How many requests wait for their answer. */
  get requestCount(): number {
    return this.#counts.request;
  }

  /** How many reads wait for their position. */
  get readCount(): number {
    return this.#counts.read;
  }

  isWaiting(id: number): boolean {
    return this.#calls.get(id) !== undefined;
  }

  /** Returns whether the call still waited. `nowMs`: for those who have looked at the clock. */
  resolve(id: number, value: unknown, nowMs?: number): boolean {
    const call = this.#take(id, true, nowMs);
    call?.resolve(value);
    return call !== undefined;
  }

  reject(id: number, error: unknown): void {
    const call = this.#take(id);
    if (call !== undefined) {
      this.#countFailure(call.awaited, error);
      call.reject(error);
    }
  }

  /** Nobody will answer the call any more, and what it waited for may be done or not. */
  abandon(id: number, reason: string, cause?: unknown): void {
    const call = this.#take(id);
    if (call === undefined) {
      return;
    }
    const { leaderId, leaderNode } = this.#parts.hint();
    const error = new IndeterminateError(reason, { logId: call.logId, leaderId, leaderNode, cause });
    this.#countFailure(call.awaited, error);
    call.reject(error);
  }

  /** `abandon`s all calls of a kind. */
  abandonAll(awaited: CallKind, reason: string): void {
    for (const call of this.#calls.values()) {
      if (call.awaited === awaited) {
        this.abandon(call.id, reason);
      }
    }
  }

  /** The node ends: so does everything that waits, and every call from now on. */
  stop(error: Error): void {
    this.#stopped = error;
    for (const { id, awaited } of this.#calls.values()) {
      this.#end(id, `the node stopped before ${awaited.what} was decided`, error);
    }
    this.#questions = new SerialMap();
    this.#deadlines.stop();
  }

  /** Requests by why they failed, so that what is refused is seen. */
  #countFailure({ countedAs }: CallKind, error: unknown): void {
    if (countedAs === 'read' || countedAs === 'request') {
      this.#parts.observer.count(`${countedAs}.failed.${ConsensusError.is(error) ? error.code : 'ABORTED'}`, 1);
    }
  }

  #requireRoom({ countedAs }: CallKind): void {
    const { read, change } = this.#counts;
    if (countedAs === 'read' && read >= this.#parts.config.maxPendingReads) {
      throw new BusyError('maxPendingReads', `${read} reads wait already; retry later`);
    }
    if (countedAs === 'change' && change >= CHANGES_MAX) {
      throw new BusyError('CHANGES_MAX', `${change} changes of members or leader wait already: make one at a time`);
    }
  }

  #listen(id: number, signal: AbortSignal): () => void {
    return whenAborted(signal, () =>
      this.#end(id, `the caller stopped waiting for ${this.#calls.get(id)?.awaited.what}`, signal.reason),
    );
  }

  /** Without an answer. `error` is for calls that certainly had no effect. */
  #end(id: number, reason: string, error: unknown): void {
    if (this.#calls.get(id)?.mayHaveEffect === true) {
      this.abandon(id, reason, error);
    } else {
      this.reject(id, error);
    }
  }

  #take(id: number, isAnswered: boolean = false, nowMs?: number): Call | undefined {
    const call = this.#calls.take(id);
    if (call === undefined) {
      return undefined;
    }
    call.isWaiting = false;
    if (call.awaited.countedAs !== undefined) {
      this.#counts[call.awaited.countedAs] -= 1;
    }
    const { admission, clock, observer } = this.#parts;
    const answeredMs = isAnswered && call.awaited.countedAs === 'request' ? (nowMs ?? clock.nowMs()) : null;
    if (answeredMs !== null) {
      observer.record('propose.ms', answeredMs - call.deadlineMs + call.timeoutMs);
    }
    if (call.waiting !== null) {
      admission.leave(call.waiting, answeredMs);
    }
    call.stopListening?.();
    return call;
  }

  #expire(nowMs: number): number {
    for (const { id, deadlineMs } of this.#calls.valuesIn(this.#sortedId + 1, this.#lastId + 1)) {
      this.#sorted.add(deadlineMs, id);
    }
    this.#sortedId = this.#lastId;
    for (let id = this.#sorted.take(nowMs); id !== null; id = this.#sorted.take(nowMs)) {
      const call = this.#calls.get(id);
      if (call?.mayHaveEffect === true) {
        this.abandon(id, `${call.awaited.what} was not decided within ${call.timeoutMs} ms`);
      } else if (call !== undefined) {
        this.reject(id, call.lastError ?? new TimeoutError(call.awaited.what, call.timeoutMs, call.awaited.outcome));
      }
    }
    return Math.max(this.#sorted.firstIndex(), nowMs + Math.floor(this.#calls.size / SWEPT_PER_MS));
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
  wait(kind: CallKind, index: LogIndex, options: PendingOptions): Promise<void> {
    return this.#calls.wait(kind, options, ({ id }) => this.#queue.add(index, id));
  }

  advance(index: LogIndex): void {
    for (let id = this.#queue.take(index); id !== null; id = this.#queue.take(index)) {
      this.#calls.resolve(id, undefined);
    }
  }
}
