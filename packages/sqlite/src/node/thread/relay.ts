/**
 * Carries a request of remote SQL to the node that has its transaction, over the connection between the two nodes. The
 * requests of one transaction can arrive at different nodes, because load balancers know nothing of transactions and
 * most clients open new connections at any time.
 */
import { ConsensusError, type NodeId } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { InboundRequestOptions, PeerRequest } from 'zlayer-consensus/ports';
import { checkRole } from 'zlayer-consensus/toolkit';
import { LIMIT_MAX_MS } from '../../replica/write-token.ts';
import type { Call } from './thread-rpc.ts';

/** The peer method that relays a request to the node whose ID is in a client's stream token (remote/batons.ts). */
export const RELAY_METHOD = 'sqliteRelay1';

/** The call from the consensus thread to the remote SQL server. Its result is null if there is no server. */
export interface RelayedCalls {
  runRelayed(request: string): string | null;
}

/** What the remote SQL server uses to send and receive relayed requests. Their contents are opaque to this module. */
export interface Relay {
  /** Sends a request to node `to`. Resolves with null if the request certainly did not run. See `sendRelayed`. */
  send(to: NodeId, request: string, signal: AbortSignal): Promise<string | null>;
  /** Handles the requests of other nodes. Null until the server has started. */
  handler: ((request: string) => Promise<string>) | null;
}

/**
 * Sends a request to node `to`. Resolves with the response, or with null if the request certainly did not run. After an
 * error, the request may have run.
 */
export async function sendRelayed(
  node: NodeHandle,
  to: NodeId,
  text: string,
  signal: AbortSignal = node.env.stopSignal,
): Promise<string | null> {
  // Use the longest timeout: the transaction has its own limits, and the connection detects a silent peer.
  const request = { method: RELAY_METHOD, body: Buffer.from(text), timeoutMs: LIMIT_MAX_MS, isUrgent: false };
  const response = await node
    .connection(to)
    ?.request(request, { signal })
    .catch((error: unknown) => {
      const isUnreachable = ConsensusError.is(error) && error.code === 'UNREACHABLE';
      if (!isUnreachable) {
        throw error;
      }
    });
  if (response?.type === 'failed') {
    throw new Error(response.error.message);
  }
  // The text is empty if the node was not reached, or has no server.
  const responseText = new TextDecoder().decode(response?.body);
  return responseText === '' ? null : responseText;
}

/** Runs a relayed request. Only peers may send it, because the client identity in the request is trusted as it is. */
export async function receiveRelayed(
  call: Call<RelayedCalls>,
  { method, body }: PeerRequest,
  { caller }: InboundRequestOptions,
): Promise<Uint8Array> {
  if (caller !== undefined) {
    checkRole(caller, { method, role: 'peer' });
  }
  const response = await call('runRelayed', [new TextDecoder().decode(body)]);
  return Buffer.from(response ?? '');
}
