/**
 * Quorum calculations. A quorum of a configuration is a majority of each of its voter sets (§6). An empty half of a
 * joint config never blocks a decision, and a configuration without voters never reaches one. The functions are
 * stateless, so no count can become stale after a membership change.
 */
import type { NodeId } from './ids.ts';

/** Returns the largest value that a majority of every voter set has reached; 0 if there are no voters. */
export function quorumValue(configs: readonly (readonly NodeId[])[], valueFor: (id: NodeId) => number): number {
  if (!hasVoters(configs)) {
    return 0;
  }
  let lowest = Number.POSITIVE_INFINITY;
  for (const voters of configs) {
    lowest = Math.min(lowest, majorityValue(voters, valueFor));
  }
  return lowest;
}

/** Tallies an election: won if every voter set is won, lost if any is lost. Pending if there are no voters. */
export function quorumVote(configs: readonly (readonly NodeId[])[], votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  let result: VoteResult = hasVoters(configs) ? 'won' : 'pending';
  for (const voters of configs) {
    const vote = majorityVote(voters, votes);
    if (vote === 'lost') {
      return 'lost';
    }
    if (vote === 'pending') {
      result = 'pending';
    }
  }
  return result;
}

/** True if `granted` is true for a majority of every voter set. False if there are no voters. */
export function isQuorum(configs: readonly (readonly NodeId[])[], granted: (id: NodeId) => boolean): boolean {
  for (const voters of configs) {
    if (!isMajority(voters, granted)) {
      return false;
    }
  }
  return hasVoters(configs);
}

function hasVoters(configs: readonly (readonly NodeId[])[]): boolean {
  for (const voters of configs) {
    if (voters.length > 0) {
      return true;
    }
  }
  return false;
}

/** The state of an election. `lost` means that the outstanding votes can no longer form a majority. */
export type VoteResult = 'won' | 'lost' | 'pending';

/**
 * Returns the largest value that a majority has reached. For match indexes, this is the highest index that is
 * replicated on a majority (§5.3). An empty set returns `Infinity`, so that an empty half of a joint config never
 * blocks.
 */
export function majorityValue(voters: readonly NodeId[], valueFor: (id: NodeId) => number): number {
  const ascending: number[] = [];
  for (const id of voters) {
    insertSorted(ascending, valueFor(id));
  }
  // The values from this position on are exactly a majority. The position is out of range only for an empty set.
  return ascending[voters.length - majoritySize(voters)] ?? Number.POSITIVE_INFINITY;
}

/** Tallies an election in one voter set, ignoring votes from other nodes. An empty set counts as won. */
export function majorityVote(voters: readonly NodeId[], votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  let grants = 0;
  let denials = 0;
  for (const id of voters) {
    const vote = votes.get(id);
    if (vote === true) {
      grants += 1;
    } else if (vote === false) {
      denials += 1;
    }
  }
  const needed = voters.length === 0 ? 0 : majoritySize(voters);
  if (grants >= needed) {
    return 'won';
  }
  return voters.length - denials < needed ? 'lost' : 'pending';
}

/** True if `granted` is true for a majority of `voters`. True for an empty set. */
export function isMajority(voters: readonly NodeId[], granted: (id: NodeId) => boolean): boolean {
  let grants = 0;
  for (const id of voters) {
    if (granted(id)) {
      grants += 1;
    }
  }
  return voters.length === 0 || grants >= majoritySize(voters);
}

/** Returns the smallest number of `voters` that is more than half of them. */
export function majoritySize(voters: readonly NodeId[]): number {
  return Math.floor(voters.length / 2) + 1;
}

/** Insertion sort: voter sets are small, and this runs for every append response. */
function insertSorted(ascending: number[], value: number): void {
  let at = ascending.length;
  ascending.push(value);
  while (at > 0) {
    const before = ascending[at - 1];
    if (before === undefined || before <= value) {
      break;
    }
    ascending[at] = before;
    at -= 1;
  }
  ascending[at] = value;
}
