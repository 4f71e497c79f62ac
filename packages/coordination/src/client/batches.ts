/** Requests of one turn travel together: the way costs more than most of them by themselves. */
import type { TimerHandle, Timers } from 'zlayer-consensus';
import { ConsensusError } from 'zlayer-consensus';

export interface BatchesParts<Request, Response> {
  /** Resolves with a response for each. After `PAYLOAD_TOO_LARGE` it is given them again, one by one. */
  readonly send: (requests: readonly Request[]) => Promise<readonly Response[]>;
  readonly requestsMax: number;
  readonly timers: Timers;
  /** While so many batches are under way, the next one gathers until one is answered, or for `GATHER_MS`. */
  readonly underWayMax?: number;
}

/** Batches that get no answer must not hold others back: their deadlines begin when they are sent. */
const GATHER_MS = 50;

interface Waiting<Request, Response> extends PromiseWithResolvers<Response> {
  readonly request: Request;
}

export class Batches<Request, Response> {
  readonly #parts: BatchesParts<Request, Response>;
  readonly #waiting: Waiting<Request, Response>[] = [];
  #underWay = 0;
  #gathering: TimerHandle | null = null;

  constructor(parts: BatchesParts<Request, Response>) {
    this.#parts = parts;
  }

  add(request: Request): Promise<Response> {
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const count = this.#waiting.push({ request, promise, resolve, reject });
    if (count === this.#parts.requestsMax) {
      this.flush();
    } else if (count === 1) {
      this.#parts.timers.nextTurn(() => this.#flushOrGather());
    }
    return promise;
  }

  flush(): void {
    this.#gathering?.cancel();
    this.#gathering = null;
    if (this.#waiting.length > 0) {
      void this.#send(this.#waiting.splice(0));
    }
  }

  #flushOrGather(): void {
    const { timers, underWayMax = Number.POSITIVE_INFINITY } = this.#parts;
    if (this.#underWay < underWayMax) {
      this.flush();
    } else if (this.#waiting.length > 0) {
      this.#gathering ??= timers.setTimer(GATHER_MS, () => this.flush());
    }
  }

  async #send(batch: readonly Waiting<Request, Response>[]): Promise<void> {
    this.#underWay += 1;
    try {
      const responses = await this.#parts.send(batch.map(({ request }) => request));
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
      this.#underWay -= 1;
      if (this.#gathering !== null) {
        this.#parts.timers.nextTurn(() => this.#flushOrGather());
      }
    }
  }
}
