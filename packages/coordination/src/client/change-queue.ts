/** Changes that arrive together go into the log as one entry: that costs more than most of them by themselves. */
import type { Timers } from 'zlayer-consensus';
import type { Request, Response, SingleRequest, SingleResponse } from '../core/requests.ts';
import { SYSTEM_PORTS } from '../system/system-ports.ts';
import { Batches } from './batches.ts';

/** More in one entry would keep others waiting while they are applied. */
const REQUESTS_MAX = 128;

/** Callers who come one by one would get an entry each. With one under way, the disks would wait while it is answered. */
const UNDER_WAY_MAX = 2;

/** For whoever proposes on behalf of many, as a gateway does. */
export class ChangeQueue {
  readonly #batches: Batches<SingleRequest, SingleResponse>;

  /** The signal that `propose` is given comes when all whose requests are in the entry have given up. */
  constructor(
    propose: (request: Request, signal?: AbortSignal) => Promise<Response>,
    timers: Timers = SYSTEM_PORTS.timers,
  ) {
    const send = async (
      requests: readonly SingleRequest[],
      signal?: AbortSignal,
    ): Promise<readonly SingleResponse[]> => {
      const [first] = requests;
      const response = await propose(
        first === undefined || requests.length > 1 ? { type: 'batch', requests } : first,
        signal,
      );
      return response.type === 'batch' ? response.responses : [response];
    };
    this.#batches = new Batches({ send, requestsMax: REQUESTS_MAX, underWayMax: UNDER_WAY_MAX, timers });
  }

  /**
   * Proposes in the order of the calls, at the end of this turn, or up to 50 ms later while two entries are under way,
   * or more requests than wait. The request must not be changed any more. It is not proposed if the signal comes before.
   */
  propose(request: SingleRequest, signal?: AbortSignal): Promise<SingleResponse> {
    if (hasSmallAnswer(request)) {
      return this.#batches.add(request, signal);
    }
    this.flush();
    const response = this.#batches.add(request, signal);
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
