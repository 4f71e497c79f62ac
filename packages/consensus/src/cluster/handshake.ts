/** Asks who answers at an address, before it becomes part of the cluster. */
import type { Deadline } from '../base/deadline.ts';
import { withTimeout } from '../base/deadline.ts';
import { PeerRefusedError, UnreachableError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { HandshakeResponse, LocalIdentity, Peer } from '../ports/network.ts';

export interface Candidate {
  readonly nodeId: NodeId;
  readonly address: string;
  /** Where the candidate will find this node. Default: where the cluster knows it. */
  readonly from?: string | undefined;
}

/**
 * Resolves with the node that answers, if it may become member `nodeId`. Nothing is written anywhere.
 * @throws UnreachableError when nobody answers
 * @throws PeerRefusedError for another node, a member of another cluster, or a store other than the one that is known;
 *   also when that node does not reach this one
 */
export async function verifyCandidate(
  runtime: Runtime,
  candidate: Candidate,
  budget: Deadline,
): Promise<LocalIdentity> {
  const { nodeId, address } = candidate;
  const own = runtime.context.identity.local;
  const identity = await handshake(runtime, address, { budget });
  if (identity.nodeId !== nodeId) {
    const message = `node ${identity.nodeId} answers at ${address}, not node ${nodeId}: correct the id or the address`;
    throw new PeerRefusedError('node', message);
  }
  if (identity.clusterName !== own.clusterName) {
    const message = `node ${nodeId} at ${address} is of cluster name '${identity.clusterName}', this node of '${own.clusterName}': correct clusterName`;
    throw new PeerRefusedError('cluster', message);
  }
  if (identity.clusterId !== null && identity.clusterId !== own.clusterId) {
    const message =
      `node ${nodeId} at ${address} belongs to cluster ${identity.clusterId} already, not to ${String(own.clusterId)}. ` +
      `To keep the data of that cluster, add node ${own.nodeId} there, with an empty store; to give it up, start node ${nodeId} with an empty store`;
    throw new PeerRefusedError('cluster', message);
  }
  checkInstance(runtime, identity);
  const { version } = runtime.context.stateMachine;
  if (identity.versions.max < version) {
    const known = `node ${nodeId} at ${address} applies requests up to version ${identity.versions.max}`;
    throw new PeerRefusedError(
      'version',
      `${known}, this cluster has ${version}: start it with the release of the others`,
    );
  }
  if (nodeId !== own.nodeId) {
    await handshake(runtime, address, { budget, caller: ownPeer(runtime, candidate.from) });
  }
  return identity;
}

/** A known member must still have the store that it was added with: with another one it forgot its votes and its log. */
function checkInstance(runtime: Runtime, { nodeId, instanceId }: LocalIdentity): void {
  const known = runtime.status.membership.membership.nodes.get(nodeId)?.instanceId ?? null;
  if (known === null || known === instanceId) {
    return;
  }
  const message =
    `node ${nodeId} is a member with store ${known}, but runs with store ${instanceId}: its data was lost or exchanged. ` +
    `Give it its own data back, or call removeMember(${nodeId}) and add it as new`;
  throw new PeerRefusedError('instance', message);
}

/** This node, as others find it. */
export function ownPeer({ status, context }: Runtime, addr?: string): Peer {
  const { nodeId, address } = context;
  const known = status.membership.membership.nodes.get(nodeId)?.addr;
  return { nodeId, instanceId: context.identity.local.instanceId, addr: addr ?? known ?? address };
}

export interface Greeting {
  readonly budget: Deadline;
  /** This node, if the other one must reach it, too. */
  readonly caller?: Peer | undefined;
}

/**
 * Asks whoever answers at an address who it is.
 * @throws UnreachableError when nobody answers, PeerRefusedError when that node does not reach the `caller`
 */
export async function handshake(
  runtime: Runtime,
  address: string,
  { budget, caller }: Greeting,
): Promise<HandshakeResponse> {
  const { network, timers, config } = runtime.context;
  const timeoutMs = Math.max(1, Math.min(config.rpcTimeoutMs, budget.remainingMs));
  return await withTimeout(timers, { signal: budget.signal, timeoutMs }, async (signal) => {
    try {
      return await network.handshake(address, { signal, caller });
    } catch (error) {
      runtime.assertRunning();
      budget.signal?.throwIfAborted();
      if (signal.aborted) {
        // The limit as it was set, not what was left of it.
        const limitMs = timeoutMs < config.rpcTimeoutMs ? budget.timeoutMs : config.rpcTimeoutMs;
        throw new UnreachableError(address, `nobody answered within ${Math.ceil(limitMs)} ms`, error);
      }
      throw error;
    }
  });
}

/**
 * A node that adds another one reaches it; whether the other way works too shows only when leadership moves. So it asks to
 * be called back, under the address at which the cluster knows it.
 */

export type CallBackParts = Pick<RuntimeParts, 'nodeId' | 'network' | 'timers' | 'config'>;

/** @throws PeerRefusedError when somebody else answers, or nobody */
export async function callBack(parts: CallBackParts, caller: Peer, signal: AbortSignal): Promise<void> {
  const found = await answerAt(parts, caller.addr, signal);
  if (typeof found !== 'string' && found.instanceId === caller.instanceId) {
    return;
  }
  const why = typeof found === 'string' ? found : `node ${found.nodeId} of cluster name '${found.clusterName}' answers`;
  throw new PeerRefusedError(
    'address',
    `node ${parts.nodeId} can't reach node ${caller.nodeId} at ${caller.addr}: ${why}. Correct that address, or open the way`,
  );
}

/** Returns the node that answers, or why nobody does. */
async function answerAt(
  { network, timers, config }: CallBackParts,
  addr: string,
  caller: AbortSignal,
): Promise<LocalIdentity | string> {
  // The caller waits for so long, and shall hear what came of it.
  const timeoutMs = config.rpcTimeoutMs / 2;
  return await withTimeout(timers, { signal: caller, timeoutMs }, async (signal) => {
    try {
      return await network.handshake(addr, { signal });
    } catch (error) {
      if (signal.aborted) {
        return `nobody answered within ${timeoutMs} ms`;
      }
      return error instanceof Error ? error.message : String(error);
    }
  });
}
