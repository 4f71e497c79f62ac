/** Changes that arrive together go into the log as one entry: that costs more than most of them by themselves. */
import type { Timers } from 'zlayer-consensus';
import type { Request, Response, SingleRequest, SingleResponse } from '../core/requests.ts';
import { Batches } from './batches.ts';

/** More in one entry would keep others waiting while they are applied. */
const REQUESTS_MAX = 128;

/** For whoever proposes on behalf of many, as a gateway does. */
export class ChangeQueue {
  readonly #batches: Batches<SingleRequest, SingleResponse>;

  constructor(propose: (request: Request) => Promise<Response>, timers: Pick<Timers, 'nextTurn'>) {
    const send = async (requests: readonly SingleRequest[]): Promise<readonly SingleResponse[]> => {
      const [first] = requests;
      const response = await propose(first === undefined || requests.length > 1 ? { type: 'batch', requests } : first);
      return response.type === 'batch' ? response.responses : [response];
    };
    this.#batches = new Batches({ send, requestsMax: REQUESTS_MAX, timers });
  }

  /** In the order of the calls, at the end of this turn at the latest: until then the request must stay as it is. */
  propose(request: SingleRequest): Promise<SingleResponse> {
    if (hasSmallAnswer(request)) {
      return this.#batches.add(request);
    }
    this.flush();
    const response = this.#batches.add(request);
    this.flush();
    return response;
  }

  /** Proposes what waits, so that nothing overtakes it. */
  flush(): void {
    this.#batches.flush();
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
