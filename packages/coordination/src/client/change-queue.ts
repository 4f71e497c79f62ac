/** Changes that arrive together go into the log as one entry: that costs more than most of them by themselves. */
import type { Timers } from 'zlayer-consensus';
import { ConsensusError } from 'zlayer-consensus';
import type { Request, Response, SingleRequest, SingleResponse } from '../core/requests.ts';

/** More in one entry would keep others waiting while they are applied. */
const REQUESTS_MAX = 128;

interface Waiting extends PromiseWithResolvers<SingleResponse> {
  readonly request: SingleRequest;
}

/** For whoever proposes on behalf of many, as a gateway does. */
export class ChangeQueue {
  readonly #propose: (request: Request) => Promise<Response>;
  readonly #timers: Pick<Timers, 'nextTurn'>;
  #waiting: Waiting[] = [];

  constructor(propose: (request: Request) => Promise<Response>, timers: Pick<Timers, 'nextTurn'>) {
    this.#propose = propose;
    this.#timers = timers;
  }

  /** In the order of the calls, at the end of this turn at the latest: until then the request must stay as it is. */
  propose(request: SingleRequest): Promise<SingleResponse> {
    const waiting = { request, ...Promise.withResolvers<SingleResponse>() };
    if (!hasSmallAnswer(request)) {
      this.flush();
      void this.#send([waiting]);
      return waiting.promise;
    }
    if (this.#waiting.length === 0) {
      this.#timers.nextTurn(() => this.flush());
    }
    this.#waiting.push(waiting);
    return waiting.promise;
  }

  /** Proposes what waits, so that nothing overtakes it. */
  flush(): void {
    const all = this.#waiting;
    this.#waiting = [];
    for (let from = 0; from < all.length; from += REQUESTS_MAX) {
      void this.#send(all.slice(from, from + REQUESTS_MAX));
    }
  }

  async #send(batch: readonly Waiting[]): Promise<void> {
    const [first] = batch;
    const requests = batch.map(({ request }) => request);
    const request = first === undefined || batch.length > 1 ? { type: 'batch' as const, requests } : first.request;
    try {
      const response = await this.#propose(request);
      const responses = response.type === 'batch' ? response.responses : [response];
      for (const [index, { resolve }] of batch.entries()) {
        // A cast: there is a response for each request.
        resolve(responses[index] as SingleResponse);
      }
    } catch (error) {
      if (batch.length > 1 && ConsensusError.is(error) && error.code === 'PAYLOAD_TOO_LARGE') {
        // Nothing was sent: each by itself may be small enough.
        await Promise.all(batch.map((each) => this.#send([each])));
        return;
      }
      for (const { reject } of batch) {
        reject(error);
      }
    }
  }
}

/** What is read may be large: answers that are too large together would fail for all, although the requests are applied. */
function hasSmallAnswer(request: SingleRequest): boolean {
  switch (request.type) {
    case 'range':
      return false;
    case 'put':
    case 'delete':
      return request.withPrevious !== true;
    case 'transaction':
      return request.success.every(hasSmallAnswer) && request.failure.every(hasSmallAnswer);
    default:
      return true;
  }
}
