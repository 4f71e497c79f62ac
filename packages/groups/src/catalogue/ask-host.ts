/** A call from one host to another for background work, which must continue while a host is down. */

import type { NodeId } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { PeerRequest } from 'zlayer-consensus/ports';
import { fromRemoteFailure, isError, withTimeout } from 'zlayer-consensus/toolkit';
import type { Replicas } from '../replicas/replicas.ts';

/** Returns the body of the response. If the call fails, it logs why, with a rate limit, and returns `null`. */
export async function askHost(
  { env: { nodeId, logger } }: NodeHandle,
  { network, timers, shared, closing }: Replicas,
  host: NodeId,
  request: Omit<PeerRequest, 'isUrgent'>,
): Promise<Uint8Array | null> {
  try {
    const response = await withTimeout(timers, { timeoutMs: request.timeoutMs, signal: closing }, (signal) =>
      network.call(host, { ...request, isUrgent: false }, signal),
    );
    if (response.type === 'failed') {
      throw fromRemoteFailure(response.error, { peerAddr: `host ${host}`, mayHaveAppended: false });
    }
    return response.body;
  } catch (error) {
    if (!closing.aborted) {
      const subject = `the call ${request.method} to host ${host}`;
      const message = `${subject} failed, and will be repeated: ${isError(error) ? error.message : String(error)}`;
      shared.logLines.add({ level: 'warn', subject, message, fields: { nodeId } }, logger);
    }
    return null;
  }
}
