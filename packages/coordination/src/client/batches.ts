/** Requests of one turn travel together: the way costs more than most of them by themselves. */
import { ConsensusError, type TimerHandle, type Timers } from 'zlayer-consensus';

export interface BatchesParts<Request, Response> {
  /**
   * Resolves with a response for each. After `PAYLOAD_TOO_LARGE` it is given them again, one by one. The signal comes
   * when all their callers have given up.
   */
  readonly send: (requests: readonly Request[], signal: AbortSignal | undefined) => Promise<readonly Response[]>;
  readonly requestsMax: number;
  readonly timers: Timers;
  /**
   * While so many batches are under way, or more requests than it has, the next one gathers until one is answered, or
   * for `GATHER_MS`. Without it none gathers.
   */
  readonly underWayMax?: number;
}

/** Batches that get no answer must not hold others back: their deadlines begin when they are sent. */
const GATHER_MS = 50;

interface Waiting<Request, Response> extends PromiseWithResolvers<Response> {
  readonly request: Request;
  readonly signal: AbortSignal | undefined;
}

export class Batches<Request, Response> {
  readonly #parts: BatchesParts<Request, Response>;
  readonly #waiting: Waiting<Request, Response>[] = [];
  #underWay = 0;
  #requestsUnderWay = 0;
  #gathering: TimerHandle | null = null;

  constructor(parts: BatchesParts<Request, Response>) {
    this.#parts = parts;
  }

  /** A request whose signal comes before it is sent is left out. */
  add(request: Request, signal?: AbortSignal): Promise<Response> {
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const count = this.#waiting.push({ request, signal, promise, resolve, reject });
    if (count === this.#parts.requestsMax) {
      this.flush();
    } else if (count === 1 || (count === this.#requestsUnderWay && this.#gathering !== null)) {
      this.#parts.timers.scheduleImmediate(() => this.#flushOrGather());
    }
    return promise;
  }

  flush(): void {
    this.#gathering?.cancel();
    this.#gathering = null;
    const batch = this.#waiting.splice(0).filter(({ signal, reject }) => {
      if (signal?.aborted === true) {
        reject(signal.reason);
      }
      return signal?.aborted !== true;
    });
    if (batch.length > 0) {
      void this.#send(batch);
    }
  }

  #flushOrGather(): void {
    const { timers, underWayMax } = this.#parts;
    if (underWayMax === undefined || (this.#underWay < underWayMax && this.#waiting.length >= this.#requestsUnderWay)) {
      this.flush();
    } else if (this.#waiting.length > 0) {
      this.#gathering ??= timers.setTimer(GATHER_MS, () => this.flush());
    }
  }

  async #send(batch: readonly Waiting<Request, Response>[]): Promise<void> {
    this.#underWay += 1;
    this.#requestsUnderWay += batch.length;
    const unwanted = whenAllAborted(batch.map(({ signal }) => signal));
    try {
      const requests = batch.map(({ request }) => request);
      const responses = await this.#parts.send(requests, unwanted.signal);
      for (const [index, response] of responses.entries()) {
        batch[index]?.resolve(response);
      }
    } catch (error) {
      if (batch.length > 1 && ConsensusError.is(error) && error.code === 'PAYLOAD_TOO_LARGE') {
        await Promise.all(batch.map((each) => this.#send([each])));
        return;
      }
      for (const { reject } of batch) {
        reject(error);
      }
    } finally {
      unwanted.stopListening?.();
      this.#underWay -= 1;
      this.#requestsUnderWay -= batch.length;
      if (this.#gathering !== null) {
        this.#parts.timers.scheduleImmediate(() => this.#flushOrGather());
      }
    }
  }
}

function whenAllAborted(signals: readonly (AbortSignal | undefined)[]): {
  readonly signal: AbortSignal | undefined;
  readonly stopListening?: () => void;
} {
  if (signals.length === 1 || signals.includes(undefined)) {
    return { signal: signals.length === 1 ? signals[0] : undefined };
  }
  const all = new AbortController();
  let listenedTo: AbortSignal | undefined;
  // To one at a time: most batches are answered long before anybody gives up.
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
