/** Finds out through a handshake which node runs at an address. */

import type { ConsensusConfig } from '../base/config.ts';
import { withTimeout } from '../base/deadline.ts';
import { PeerRefusedError, UnreachableError } from '../base/errors.ts';
import type { Timers } from '../base/ports/clock.ts';
import type { HandshakeResponse, Network, Peer } from '../base/ports/network.ts';
import { isError } from '../base/realm.ts';
import type { NodeId } from '../core/ids.ts';

export interface ProbeDeps {
  readonly network: Network;
  readonly timers: Timers;
}

export interface ProbeOptions {
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: number;
  /** The original timeout to report in the error, if `timeoutMs` is only the remaining time. */
  readonly limitMs?: number;
  /** This node's identity and address. If given, the peer verifies, before it responds, that it can connect back. */
  readonly caller?: Peer | undefined;
}

/**
 * Sends one handshake and returns the response.
 * @throws UnreachableError if no node responds in time
 * @throws PeerRefusedError if the node cannot connect back to `caller`
 * @throws the reason of `signal`
 */
export async function probe(
  { network, timers }: ProbeDeps,
  address: string,
  options: ProbeOptions,
): Promise<HandshakeResponse> {
  const { timeoutMs, limitMs = timeoutMs, caller } = options;
  return await withTimeout(timers, options, async (signal) => {
    try {
      return await network.handshake(address, { signal, caller });
    } catch (error) {
      // `signal` aborts on the timeout too, and `options.signal` only if the caller has cancelled.
      options.signal?.throwIfAborted();
      throw signal.aborted
        ? new UnreachableError(address, `no response within ${Math.ceil(limitMs)} ms`, error)
        : error;
    }
  });
}

/**
 * Verifies that this node can connect to the sender of a handshake at its announced address. Without this check, a
 * wrong address or a one-way firewall would go unnoticed until the first leader change.
 * @throws PeerRefusedError if no node, or a different one, responds there
 */
export async function callBack(
  deps: ProbeDeps & { readonly nodeId: NodeId; readonly config: ConsensusConfig },
  caller: Peer,
  signal: AbortSignal,
): Promise<void> {
  const describeWrongNode = ({ nodeId, instanceId, clusterName }: HandshakeResponse): string | null =>
    instanceId === caller.instanceId ? null : `node ${nodeId} with cluster name '${clusterName}' responds there`;
  const describeError = (error: unknown): string => (isError(error) ? error.message : String(error));
  // Wait for only half of the caller's own timeout, so that the caller receives the outcome.
  const timeoutMs = deps.config.rpcTimeoutMs / 2;
  const problem = await probe(deps, caller.addr, { signal, timeoutMs }).then(describeWrongNode, describeError);
  if (problem !== null) {
    throw new PeerRefusedError(
      'address',
      `node ${deps.nodeId} cannot reach node ${caller.nodeId} at ${caller.addr}: ${problem}. Correct that address, or check the firewall`,
    );
  }
}
