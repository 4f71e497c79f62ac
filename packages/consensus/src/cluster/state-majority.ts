/** Whose state is right, if anybody can tell. */
import { isSameLogId, type LogId, type NodeId } from '../core/ids.ts';
import type { Membership, StoredMembership } from '../core/membership/membership.ts';
import { isQuorum } from '../core/quorum/joint.ts';
import type { StateChecksum } from '../ports/network.ts';

export interface Comparison {
  /** What more than half of the voters have, and of all who were compared; at least two. `null` when nothing is. */
  readonly majority: StateChecksum | null;
  /** The checksums after that entry, if they are not all the same. */
  readonly differing: ReadonlyMap<NodeId, string>;
}

/** Only what was computed in the same way is compared: releases may differ in that while a cluster is upgraded. */
export function findMajority(
  known: ReadonlyMap<NodeId, StateChecksum>,
  at: LogId,
  { configs, nodes }: Membership,
): Comparison {
  const compared = [...known].filter(([id, checksum]) => nodes.has(id) && isSameLogId(checksum.at, at));
  let majority: StateChecksum | null = null;
  const differing = new Map<NodeId, string>();
  for (const [id, checksum] of compared) {
    const comparable = compared.filter(([, other]) => other.method === checksum.method);
    const agreeing = comparable.filter(([, other]) => other.value === checksum.value).map(([agreed]) => agreed);
    if (agreeing.length < comparable.length) {
      differing.set(id, checksum.value);
    }
    if (areEnough(agreeing, configs) && 2 * agreeing.length > compared.length) {
      majority = checksum;
    }
  }
  return { majority, differing };
}

/** Could the other members be a majority? Those that know their state to be wrong take no part in a comparison. */
export function canAgreeWithout(isWrong: (id: NodeId) => boolean, { configs, nodes }: Membership): boolean {
  const others = [...nodes.keys()].filter((id) => !isWrong(id));
  return areEnough(others, configs);
}

/** Must this node have been in the majority that `wrong` stood against after entry `at`? With three voters it must. */
export function wasNeeded(
  { nodeId, wrong, at }: { readonly nodeId: NodeId; readonly wrong: NodeId; readonly at: LogId },
  { logId, membership }: StoredMembership,
): boolean {
  return logId.index <= at.index && !canAgreeWithout((id) => id === nodeId || id === wrong, membership);
}

function areEnough(agreeing: readonly NodeId[], configs: Membership['configs']): boolean {
  return agreeing.length >= 2 && isQuorum(configs, (id) => agreeing.includes(id));
}
