/** Requests of one turn travel together: the way costs more than most of them by themselves. */
import type { Timers } from 'zlayer-consensus';
import { ConsensusError } from 'zlayer-consensus';

export interface BatchesParts<Request, Response> {
  /** Resolves with a response for each. After `PAYLOAD_TOO_LARGE` it is given them again, one by one. */
  readonly send: (requests: readonly Request[]) => Promise<readonly Response[]>;
  readonly requestsMax: number;
  readonly timers: Pick<Timers, 'nextTurn'>;
}

interface Waiting<Request, Response> extends PromiseWithResolvers<Response> {
  readonly request: Request;
}

export class Batches<Request, Response> {
  readonly #parts: BatchesParts<Request, Response>;
  readonly #waiting: Waiting<Request, Response>[] = [];

  constructor(parts: BatchesParts<Request, Response>) {
    this.#parts = parts;
  }

  add(request: Request): Promise<Response> {
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const count = this.#waiting.push({ request, promise, resolve, reject });
    if (count === this.#parts.requestsMax) {
      this.flush();
    } else if (count === 1) {
      this.#parts.timers.nextTurn(() => this.flush());
    }
    return promise;
  }

  flush(): void {
    if (this.#waiting.length > 0) {
      void this.#send(this.#waiting.splice(0));
    }
  }

  async #send(batch: readonly Waiting<Request, Response>[]): Promise<void> {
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
    }
  }
}
