/** A call from one host to another for background work, which does without a host that is down. */

import { type NodeId, ProtocolError } from 'zlayer-consensus';
import { isTransient, withTimeout } from 'zlayer-consensus/internal';
import { fromRemoteFailure, type Replicas } from 'zlayer-consensus/internal/host';
import type { PeerRequest } from 'zlayer-consensus/ports';

/**
 * Returns the body of the response, or `null` if the host cannot respond now.
 * @throws ProtocolError if the host rejects the request
 */
export async function askHost(
  { network, shared, closing }: Replicas,
  host: NodeId,
  request: Omit<PeerRequest, 'isUrgent'>,
): Promise<Uint8Array | null> {
  // The host's node reports the hosts that it cannot reach.
  const response = await withTimeout(shared.timers, { timeoutMs: request.timeoutMs, signal: closing }, (signal) =>
    network.call(host, { ...request, isUrgent: false }, signal),
  ).catch(() => null);
  if (response?.type !== 'failed') {
    return response?.body ?? null;
  }
  const error = fromRemoteFailure(response.error, { peerAddr: `host ${host}`, mayHaveAppended: false });
  if (!isTransient(error)) {
    throw new ProtocolError(`host ${host} rejected the call ${request.method}: ${error.message}`);
  }
  return null;
}
