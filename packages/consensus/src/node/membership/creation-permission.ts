/**
 * The permission to create a cluster. An empty node cannot tell its first start from the loss of its disk, so by default
 * it has the permission only if all nodes are on one machine, as in development and in tests.
 */

import type { Network } from '../../base/ports/network.ts';
import type { NodeId } from '../../core/ids.ts';

export type ClusterState = 'new' | 'existing';

/** How an operator grants and withdraws the permission. */
export interface Advice {
  /** Completes the phrase "permit a new cluster by ...". */
  readonly permit: string;
  readonly withdraw: string;
}

export interface Permission extends Advice {
  readonly read: () => ClusterState;
}

const OPTION_ADVICE: Advice = {
  permit: "setting clusterState to 'new'",
  withdraw: "restart it with clusterState 'existing'",
};

const adviceByReader = new WeakMap<() => ClusterState, Advice>();

/** Attaches advice to a function for the option `clusterState`, so that messages can name the file that it reads. */
export function withAdvice(read: () => ClusterState, advice: Advice): () => ClusterState {
  adviceByReader.set(read, advice);
  return read;
}

/** Returns the permission that the option `clusterState` gives to a node with these `peers`. */
export function permissionOf(
  given: ClusterState | (() => ClusterState) | undefined,
  peers: readonly string[],
  network: Network,
): Permission {
  const hasRemotePeer = peers.some((peer) => network.isRemote?.(peer) === true);
  const clusterState = given ?? (hasRemotePeer ? 'existing' : 'new');
  const read = typeof clusterState === 'function' ? clusterState : () => clusterState;
  return { read, ...(adviceByReader.get(read) ?? OPTION_ADVICE) };
}

/**
 * Says why a node whose `peers` list only itself must not add a member, or returns `null`. If node 1 adds nodes 2 and 3,
 * and later starts with an empty disk, it asks no other node, creates a second cluster, and accepts writes there.
 */
export function growthProblem(nodeId: NodeId, { read, withdraw }: Permission): string | null {
  try {
    if (read() !== 'new') {
      return null;
    }
  } catch {
    // The same error would fail the start of an empty node, which would then create no cluster.
    return null;
  }
  return `node ${nodeId} would create a second cluster after losing its data, because its peers list only itself: restart it with the new nodes in its peers, or ${withdraw}`;
}
