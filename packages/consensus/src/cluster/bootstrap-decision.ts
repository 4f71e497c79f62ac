/** May this node form the cluster now? Decided from what its peers answered, never from its own disk alone. */
import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { Founding, Introduction } from '../ports/network.ts';

/** What came of asking at one address: an introduction, or why there is none. */
export type PeerAnswer =
  | { readonly addr: string; readonly introduction: Introduction }
  | { readonly addr: string; readonly failure: string };

/** The node that asks. */
export interface Founder extends Introduction {
  readonly addr: string;
  readonly founding: Founding;
}

export type FoundingVerdict =
  /** All agree: this node forms the cluster with these voters. */
  | { readonly type: 'form'; readonly members: ReadonlyMap<NodeId, BasicNode> }
  /** For what it waits, a phrase each. */
  | { readonly type: 'wait'; readonly reasons: readonly string[] }
  /** A cluster knows this node with another store, and nobody contradicts. */
  | { readonly type: 'lost-store'; readonly instanceId: string; readonly clusterId: string };

/**
 * The lowest id forms, when all first voters have answered, were given the same list, reach each other, and know no
 * cluster. As all of them are voters of the first membership, and a store joins one cluster only, two clusters could not
 * both find a majority, whatever is lost or repeated on the way.
 */
export function judgeFounding(own: Founder, answers: readonly PeerAnswer[]): FoundingVerdict {
  const lost = findLostStore(own, answers);
  if (lost !== null) {
    return lost;
  }
  const reasons: string[] = [];
  const members = new Map<NodeId, BasicNode>([[own.nodeId, nodeOf(own, own.addr)]]);
  for (const answer of answers) {
    const problem = 'failure' in answer ? answer.failure : problemOf(own, answer.introduction, answer.addr);
    if (problem !== null) {
      reasons.push(problem);
    }
    if (!('introduction' in answer)) {
      continue;
    }
    const { addr, introduction } = answer;
    const other = members.get(introduction.nodeId);
    if (other !== undefined) {
      reasons.push(
        `node ${introduction.nodeId} answers at ${other.addr} and at ${addr}: each node needs its own id and address`,
      );
    }
    members.set(introduction.nodeId, nodeOf(introduction, addr));
  }
  if (reasons.length > 0) {
    return { type: 'wait', reasons };
  }
  const founder = Math.min(...members.keys());
  if (founder === own.nodeId) {
    return { type: 'form', members };
  }
  return { type: 'wait', reasons: [`node ${founder} at ${members.get(founder)?.addr} is about to form the cluster`] };
}

/** A peer that is behind may still know the store that was here before this node was removed and added as new. */
function findLostStore(own: Founder, answers: readonly PeerAnswer[]): FoundingVerdict | null {
  const known = answers.flatMap((answer) => ('introduction' in answer ? [answer.introduction] : []));
  const ofClusters = known.filter(({ members }) => members.size > 0);
  const [first] = ofClusters;
  const instanceId = first?.members.get(own.nodeId);
  if (first?.clusterId == null || instanceId === undefined) {
    return null;
  }
  const isLost = ofClusters.every(({ members }) => (members.get(own.nodeId) ?? own.instanceId) !== own.instanceId);
  return isLost ? { type: 'lost-store', instanceId, clusterId: first.clusterId } : null;
}

function problemOf(own: Founder, peer: Introduction, addr: string): string | null {
  const who = `node ${peer.nodeId} at ${addr}`;
  if (peer.clusterName !== own.clusterName) {
    return `${who} is of cluster name '${peer.clusterName}', this node of '${own.clusterName}': correct clusterName`;
  }
  if (peer.members.size > 0) {
    return peer.members.has(own.nodeId)
      ? `${who} is of a cluster with this node as member: its leader has not called yet`
      : `${who} is of a cluster already: add this node there with addVoter(${own.nodeId}, '${own.addr}')`;
  }
  if (peer.clusterId !== null) {
    return `${who} is joining cluster ${peer.clusterId}; if that is gone, start node ${peer.nodeId}, which holds nothing, with an empty store`;
  }
  if (peer.founding === null) {
    return `${who} has not called bootstrapIfNeeded yet`;
  }
  if (peer.founding.peers.join() !== own.founding.peers.join()) {
    return `${who} was given the peers ${peer.founding.peers.join(', ')}, this node ${own.founding.peers.join(', ')}: give all the same`;
  }
  const { unreached } = peer.founding;
  return unreached.length === 0 ? null : `${who} has not reached ${unreached.join(', ')} yet`;
}

function nodeOf({ instanceId, founding }: Introduction, addr: string): BasicNode {
  return Object.freeze({ addr, instanceId, metadata: founding?.metadata ?? null });
}
