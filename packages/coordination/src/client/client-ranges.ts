/** The reads of a client: those of single keys that one turn asks for are one question. */
import type { ReadOptions, Timers } from 'zlayer-consensus';
import type { ConsensusClient } from 'zlayer-consensus/client';
import { checkRequest } from '../core/check-request.ts';
import type { RangeRequest, RangeResponse, TransactionResponse } from '../core/requests.ts';
import { Batches } from './batches.ts';

/** Few, as nobody knows how large their values are. */
const KEYS_MAX = 16;

export function clientRanges(
  client: Pick<ConsensusClient, 'query'>,
  timers: Timers,
): (request: RangeRequest, options?: ReadOptions) => Promise<RangeResponse> {
  const send = async (success: readonly RangeRequest[]): Promise<readonly RangeResponse[]> => {
    if (success.length === 1) {
      return [await client.query<RangeResponse>(success[0])];
    }
    const { responses } = await client.query<TransactionResponse>({
      type: 'transaction',
      compare: [],
      success,
      failure: [],
    });
    return responses.filter((response) => response.type === 'range');
  };
  const batches = new Batches({ send, requestsMax: KEYS_MAX, timers });
  return async (request, options) => {
    if (options !== undefined || request.end !== undefined || request.revision !== undefined) {
      return await client.query<RangeResponse>(request, options);
    }
    // Here, or it would fail the others.
    checkRequest(request);
    return await batches.add(request);
  };
}
