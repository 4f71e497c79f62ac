/** A slow reference implementation of quorums, which enumerates every subset of the voters. */
import type { NodeId } from '../../../src/core/ids.ts';
import type { VoteResult } from '../../../src/core/quorum.ts';

/** Returns all subsets with more than half of the voters; the empty subset if there are no voters. */
function majorities(voters: readonly NodeId[]): NodeId[][] {
  if (voters.length === 0) {
    return [[]];
  }
  return subsets(voters).filter((subset) => 2 * subset.length > voters.length);
}

export function subsets(ids: readonly NodeId[]): NodeId[][] {
  const [first, ...rest] = ids;
  if (first === undefined) {
    return [[]];
  }
  const without = subsets(rest);
  return [...without, ...without.map((subset) => [first, ...subset])];
}

/** Returns the highest value that every member of some majority has reached. */
export function naiveMajorityValue(voters: readonly NodeId[], valueFor: (id: NodeId) => number): number {
  return Math.max(...majorities(voters).map((ids) => Math.min(...ids.map(valueFor))));
}

/** Returns won if some majority has granted, and lost if no majority still can. */
export function naiveMajorityVote(voters: readonly NodeId[], votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  if (majorities(voters).some((ids) => ids.every((id) => votes.get(id) === true))) {
    return 'won';
  }
  return majorities(voters).some((ids) => ids.every((id) => votes.get(id) !== false)) ? 'pending' : 'lost';
}

export function naiveQuorumValue(configs: readonly NodeId[][], valueFor: (id: NodeId) => number): number {
  const lowest = Math.min(...configs.map((voters) => naiveMajorityValue(voters, valueFor)));
  return configs.flat().length === 0 ? 0 : lowest;
}

export function naiveQuorumVote(configs: readonly NodeId[][], votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  const results = new Set(configs.map((voters) => naiveMajorityVote(voters, votes)));
  if (configs.flat().length === 0) {
    return 'pending';
  }
  if (results.has('lost')) {
    return 'lost';
  }
  return results.has('pending') ? 'pending' : 'won';
}

export function naiveIsQuorum(configs: readonly NodeId[][], granted: ReadonlySet<NodeId>): boolean {
  const hold = (voters: readonly NodeId[]): boolean =>
    majorities(voters).some((ids) => ids.every((id) => granted.has(id)));
  return configs.flat().length > 0 && configs.every(hold);
}
