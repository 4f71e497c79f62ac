/**
 * Quorums of a configuration: a majority of every voter set in it (§6). An empty half of a joint config never blocks;
 * a configuration without any voter never decides anything.
 */
import type { NodeId } from './ids.ts';

/** The largest value that a majority of every voter set has reached; 0 without voters. */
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

/** How a vote stands: won when every voter set grants it, lost when one can't any more. Pending without voters. */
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

/** Do those for which `granted` is true hold a majority of every voter set? False without voters. */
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

/** Majorities of one voter set (§5.2, §5.4). A leaf: nothing is remembered between calls, so no count can go stale. */

/** How a vote stands. `lost`: no further answer could win it. */
export type VoteResult = 'won' | 'lost' | 'pending';

/**
 * The largest value that a majority has reached: with acknowledged indexes, what the set has committed.
 * The empty set has reached everything (`Infinity`), so that an empty half of a joint config never blocks.
 */
export function majorityValue(voters: readonly NodeId[], valueFor: (id: NodeId) => number): number {
  const ascending: number[] = [];
  for (const id of voters) {
    insertSorted(ascending, valueFor(id));
  }
  // The value here and all those above it are just a majority. Only the empty set has none.
  return ascending[voters.length - majoritySize(voters)] ?? Number.POSITIVE_INFINITY;
}

/** How the vote stands in one voter set; answers of others don't count. The empty set has won. */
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

/** Do those for which `granted` is true hold a majority of the set? True for the empty set. */
export function isMajority(voters: readonly NodeId[], granted: (id: NodeId) => boolean): boolean {
  let grants = 0;
  for (const id of voters) {
    if (granted(id)) {
      grants += 1;
    }
  }
  return voters.length === 0 || grants >= majoritySize(voters);
}

function majoritySize(voters: readonly NodeId[]): number {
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
