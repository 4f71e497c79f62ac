/**
 * Carries a request of remote SQL to the node that has its transaction, over the connection between the two nodes. A
 * balancer that moves a client does not know of its transactions, and most clients open new connections at any time.
 */
import { ConsensusError, type NodeId } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import type { InboundRequestOptions, PeerRequest } from 'zlayer-consensus/ports';
import { checkRole } from 'zlayer-consensus/toolkit';
import { LIMIT_MAX_MS } from '../../replica/write-token.ts';
import type { Call } from './thread-rpc.ts';

/** Only a node that serves it names itself in its batons, so no earlier release receives it. */
export const RELAY_METHOD = 'sqliteRelay1';

/** The call of the consensus thread to the server for remote SQL. Its result is null if there is no server. */
export interface RelayedCalls {
  runRelayed(request: string): string | null;
}

/** The interface for the server for remote SQL. Requests and responses are opaque here. */
export interface Relay {
  /** See `sendRelayed`. */
  send(to: NodeId, request: string, signal: AbortSignal): Promise<string | null>;
  /** Handles the requests of other nodes. Null until the server has started. */
  handler: ((request: string) => Promise<string>) | null;
}

/**
 * Resolves with the response, or with null if the request certainly did not run. After an error, it may have run.
 */
export async function sendRelayed(
  node: NodeHandle,
  to: NodeId,
  text: string,
  signal: AbortSignal = node.env.stopSignal,
): Promise<string | null> {
  // The transaction has its own limits, and the connection notices a peer that has gone silent.
  const request = { method: RELAY_METHOD, body: Buffer.from(text), timeoutMs: LIMIT_MAX_MS, isUrgent: false };
  const response = await node
    .connection(to)
    ?.request(request, { signal })
    .catch((error: unknown) => {
      if (!(ConsensusError.is(error) && error.code === 'UNREACHABLE')) {
        throw error;
      }
    });
  if (response?.type === 'failed') {
    throw new Error(response.error.message);
  }
  return new TextDecoder().decode(response?.body) || null;
}

/** Only a node may make this call, because the request names the client that it has authenticated. */
export async function receiveRelayed(
  call: Call<RelayedCalls>,
  { method, body }: PeerRequest,
  { caller }: InboundRequestOptions,
): Promise<Uint8Array> {
  if (caller !== undefined) {
    checkRole(caller, { method, role: 'peer' });
  }
  return Buffer.from((await call('runRelayed', [new TextDecoder().decode(body)])) ?? '');
}
