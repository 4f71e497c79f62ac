/** Combines the requests of one event-loop tick into a batch, because a round trip costs more than most requests. */
import { ConsensusError } from 'zlayer-consensus';
import type { TimerHandle, Timers } from 'zlayer-consensus/ports';

export interface BatcherDeps<Request, Response> {
  /**
   * Sends a batch and resolves with one response per request. After `PAYLOAD_TOO_LARGE`, `PERMISSION_DENIED` or
   * `NO_SPACE`, the requests are sent again individually. The signal aborts when the callers of all requests have aborted.
   */
  readonly send: (requests: readonly Request[], signal: AbortSignal | undefined) => Promise<readonly Response[]>;
  readonly requestsMax: number;
  /** Returns the number of key and value bytes in a request. */
  readonly sizeOf: (request: Request) => number;
  readonly timers: Timers;
  /**
   * Makes batches larger under load, by holding the next batch back so that it collects more requests. A batch is held
   * back while this many batches are in flight, or while it has fewer requests than the batches in flight have
   * together.
   *
   * The limit is soft: a batch is sent regardless when it is full, when `flush` is called, or after `LINGER_MS`.
   * Without this option, no batch is held back.
   */
  readonly inFlightMax?: number;
}

/**
 * The longest time that a batch waits for earlier batches. It is limited because a request's own timeout starts only
 * when the request is sent.
 */
const LINGER_MS = 50;

/**
 * A request that would take a batch beyond this size starts a new batch. Without a bound, large values would be
 * combined into one large entry. That entry would delay all other writes, or be rejected as too large.
 */
const BATCH_BYTES_MAX = 1024 * 1024;

interface Waiting<Request, Response> extends PromiseWithResolvers<Response> {
  readonly request: Request;
  readonly signal: AbortSignal | undefined;
}

export class Batcher<Request, Response> {
  readonly #deps: BatcherDeps<Request, Response>;
  readonly #waiting: Waiting<Request, Response>[] = [];
  #waitingBytes = 0;
  #batchesInFlight = 0;
  #requestsInFlight = 0;
  #lingerTimer: TimerHandle | null = null;

  constructor(deps: BatcherDeps<Request, Response>) {
    this.#deps = deps;
  }

  /** Adds a request to the next batch. It is dropped if its signal aborts before the batch is sent. */
  add(request: Request, signal?: AbortSignal): Promise<Response> {
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const bytes = this.#deps.sizeOf(request);
    if (this.#waitingBytes + bytes > BATCH_BYTES_MAX) {
      this.flush();
    }
    this.#waitingBytes += bytes;
    const count = this.#waiting.push({ request, signal, promise, resolve, reject });
    const mayStopLingering = count === this.#requestsInFlight && this.#lingerTimer !== null;
    if (count === this.#deps.requestsMax) {
      this.flush();
    } else if (count === 1 || mayStopLingering) {
      this.#deps.timers.scheduleImmediate(() => this.#flushOrLinger());
    }
    return promise;
  }

  flush(): void {
    this.#lingerTimer?.cancel();
    this.#lingerTimer = null;
    this.#waitingBytes = 0;
    const batch: Waiting<Request, Response>[] = [];
    for (const waiting of this.#waiting.splice(0)) {
      if (waiting.signal?.aborted === true) {
        waiting.reject(waiting.signal.reason);
      } else {
        batch.push(waiting);
      }
    }
    if (batch.length > 0) {
      void this.#send(batch);
    }
  }

  #flushOrLinger(): void {
    const { timers, inFlightMax } = this.#deps;
    const isSmallerThanInFlight = this.#waiting.length < this.#requestsInFlight;
    const isHeldBack = inFlightMax !== undefined && (this.#batchesInFlight >= inFlightMax || isSmallerThanInFlight);
    if (!isHeldBack) {
      this.flush();
    } else if (this.#waiting.length > 0) {
      this.#lingerTimer ??= timers.setTimer(LINGER_MS, () => this.flush());
    }
  }

  async #send(batch: readonly Waiting<Request, Response>[]): Promise<void> {
    this.#batchesInFlight += 1;
    this.#requestsInFlight += batch.length;
    const allAborted = whenAllAborted(batch.map(({ signal }) => signal));
    try {
      const requests = batch.map(({ request }) => request);
      const responses = await this.#deps.send(requests, allAborted.signal);
      for (const [index, response] of responses.entries()) {
        batch[index]?.resolve(response);
      }
    } catch (error) {
      const mayConcernOneRequest =
        ConsensusError.is(error) && ['PAYLOAD_TOO_LARGE', 'PERMISSION_DENIED', 'NO_SPACE'].includes(error.code);
      if (batch.length > 1 && mayConcernOneRequest) {
        await Promise.all(batch.map((each) => this.#send([each])));
        return;
      }
      for (const { reject } of batch) {
        reject(error);
      }
    } finally {
      allAborted.stopListening?.();
      this.#batchesInFlight -= 1;
      this.#requestsInFlight -= batch.length;
      if (this.#lingerTimer !== null) {
        this.#deps.timers.scheduleImmediate(() => this.#flushOrLinger());
      }
    }
  }
}

function whenAllAborted(signals: readonly (AbortSignal | undefined)[]): {
  readonly signal: AbortSignal | undefined;
  readonly stopListening?: () => void;
} {
  if (signals.length === 1) {
    return { signal: signals[0] };
  }
  if (signals.includes(undefined)) {
    return { signal: undefined };
  }
  const all = new AbortController();
  let listenedTo: AbortSignal | undefined;
  // Listen to one signal at a time, which is cheaper: most batches complete before any caller aborts.
  const listen = (): void => {
    listenedTo = signals.find((signal) => signal?.aborted === false);
    if (listenedTo === undefined) {
      all.abort(signals[0]?.reason);
    }
    listenedTo?.addEventListener('abort', listen, { once: true });
  };
  listen();
  return { signal: all.signal, stopListening: () => listenedTo?.removeEventListener('abort', listen) };
}
