/** Asks for a lease until it is certain that there is one, or that it would be of no use any more. */
import type { CallOptions } from 'zlayer-consensus';
import { checkRequest } from '../core/check-request.ts';
import type { GrantRequest, Response } from '../core/requests.ts';
import { CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';
import { insist, isIndeterminate } from './insist.ts';
import { Lease, type LeaseParts } from './lease.ts';

export interface GrantParts extends LeaseParts, Pick<Ports, 'random'> {}

/** Its holder renews it three times in that time, with an answer of the leader each. */
const TTL_MS_MIN = 1000;

/** @throws CoordinationError, or what `propose` throws */
export async function grantLease(
  parts: GrantParts,
  terms: Pick<GrantRequest, 'ttlMs' | 'put'>,
  options: CallOptions,
): Promise<Lease> {
  const { clock, random, node } = parts;
  const { ttlMs } = terms;
  const id = BigInt(1 + Math.floor(random.next() * Number.MAX_SAFE_INTEGER));
  const request: GrantRequest = { type: 'grant', lease: id, ...terms };
  checkRequest(request);
  if (ttlMs < TTL_MS_MIN) {
    const message = `a lease of ${ttlMs} ms would end before it is renewed: 'ttlMs' must be at least ${TTL_MS_MIN}`;
    throw new CoordinationError('MALFORMED', message);
  }
  const askedMs = clock.nowMs();
  const isOfUse = (): boolean => options.signal?.aborted !== true && clock.nowMs() - askedMs < ttlMs;
  let mayExist = false;
  const ask = async (): Promise<Response> => {
    try {
      return await node.propose(request, options);
    } catch (error) {
      mayExist ||= isIndeterminate(error);
      throw error;
    }
  };
  try {
    const response = await insist(isOfUse, ask);
    // It exists when an attempt before came through.
    if (response.type === 'refused' && !(mayExist && response.code === 'LEASE_EXISTS')) {
      throw new CoordinationError(response.code, response.message);
    }
  } catch (error) {
    // Nobody holds it: others should not wait until its time is over.
    if (mayExist) {
      void new Lease(id, { ttlMs, askedMs }, parts).end();
    }
    throw error;
  }
  return new Lease(id, { ttlMs, askedMs }, parts);
}
