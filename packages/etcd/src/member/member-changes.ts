/**
 * Adds, updates, promotes and removes members. Adding a member only stores a record (see `member-list.ts`), because a
 * voter that is not running could cost the cluster its quorum. The member joins as a learner, and the leader promotes
 * it.
 *
 * Each change starts with a linearizable read, so that it has the same outcome whichever member receives it.
 */
import { isDeepStrictEqual } from 'node:util';
import { ConsensusError, MembershipError } from 'zlayer-consensus';
import { systemClock } from 'zlayer-consensus/toolkit';
import { StatusError, status } from '../grpc/status.ts';
import { every, randomId } from '../system/timers.ts';
import type { Member } from './member.ts';
import {
  findMember,
  hasAddress,
  type ListedMember,
  listedIdOf,
  type MemberRecord,
  recordsOf,
  unstartedMember,
} from './member-list.ts';
import { formatMembershipError } from './operator-messages.ts';

const CHECK_INTERVAL_MS = 500;

/** How long a member must have had a leader to count as healthy. This is etcd's `HealthInterval`. */
const HEALTHY_MS = 5000;

/**
 * etcd's `--strict-reconfig-check`. @throws StatusError if there are several voters, and this member has had a leader
 * for only a short time
 */
export function checkHealthy(member: Member, nowMs: number = systemClock.nowMs()): void {
  const wasRecentlyLeaderless = nowMs - member.leaderlessAtMs < HEALTHY_MS;
  if (member.node.voterIds().length > 1 && wasRecentlyLeaderless) {
    throw new StatusError(status.UNAVAILABLE, 'etcdserver: unhealthy cluster');
  }
}

/** Like `checkHealthy`, except that a learner can always be removed. @throws StatusError if there is no such member */
export async function checkRemovable(member: Member, id: bigint): Promise<void> {
  // Make a linearizable read only if the member is not known locally. Without a leader, that read would time out,
  // whereas the expected error is "unhealthy cluster".
  const { isLearner } =
    member.members().find(({ ID }) => ID === id) ??
    (await member.read('linearizable', () => findMember(member.members(), id)));
  if (!isLearner) {
    checkHealthy(member);
  }
}

/** @throws StatusError if a URL is invalid or already belongs to a member */
export async function addMember(
  member: Member,
  peerUrls: readonly string[],
  isLearner: boolean,
): Promise<ListedMember> {
  const record = { id: randomId(), peerUrls, shouldVote: !isLearner, joined: null };
  await changeRecords(member, (members) => {
    checkPeerUrls(peerUrls, members);
    return [...recordsOf(members), record];
  });
  return unstartedMember(record);
}

/**
 * Changes the peer URLs in the member list. Peers use the old address until the member restarts at the new address.
 * @throws StatusError if there is no such member, or if a URL is invalid or belongs to another member
 */
export async function updateMember(member: Member, id: bigint, peerUrls: readonly string[]): Promise<void> {
  await changeRecords(member, (members) => {
    const { node, record } = findMember(members, id);
    const others = members.filter(({ ID }) => ID !== id);
    checkPeerUrls(peerUrls, others);
    const joined = node && { instanceId: node.instanceId, addr: node.addr };
    return [...recordsOf(others), { id, peerUrls, shouldVote: record?.shouldVote ?? false, joined }];
  });
}

/** @throws StatusError if there is no such member, or if the cluster would lose its quorum */
export async function removeMember(member: Member, id: bigint): Promise<void> {
  // Delete the record now only if the member has never started. A member that has joined keeps its record, which holds
  // its ID, because Raft may still reject the removal.
  const before = await changeRecords(member, (members) => {
    const hasStarted = findMember(members, id).node !== null;
    return recordsOf(hasStarted ? members : members.filter(({ ID }) => ID !== id));
  });
  const { node } = findMember(before, id);
  const hasOtherStartedVoter = before.some((other) => other.ID !== id && other.node !== null && !other.isLearner);
  if (!hasOtherStartedVoter) {
    const details = 'etcdserver: re-configuration failed due to not enough started members';
    throw new StatusError(status.FAILED_PRECONDITION, details);
  }
  if (node !== null) {
    await member.node.removeMember(node.id).catch((error: unknown) => {
      throw withListedIds(error, before);
    });
  }
}

/** @throws StatusError if the member is not a learner or has not caught up */
export async function promoteMember(member: Member, id: bigint): Promise<void> {
  const members = await member.read('linearizable', () => member.members());
  const { node, isLearner } = findMember(members, id);
  if (!isLearner) {
    throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: can only promote a learner member');
  }
  if (node === null) {
    throw notInSync();
  }
  await member.node.addVoter(node.id, node.addr).catch((error: unknown) => {
    const isLate = ConsensusError.is(error) && (error.code === 'UNREACHABLE' || error.code === 'TIMEOUT');
    throw isLate && member.node.leaderId() !== null ? notInSync() : withListedIds(error, members);
  });
}

/**
 * Starts a periodic task that runs while this member is the leader. It links records to the members that have joined,
 * drops the records of removed members, and promotes the learners that were added as voters. Returns a function that
 * stops the task.
 */
export function completeMemberChanges(member: Member): () => void {
  let isBusy = false;
  let lastWarning = '';
  const check = async (): Promise<void> => {
    isBusy = true;
    try {
      await completeOnce(member);
      lastWarning = '';
    } catch (error) {
      // Warn only once about a repeated failure. Sending a large state to a new member can outlast several attempts.
      const warning = `failed to complete a membership change, will retry: ${String(error)}`;
      if (warning !== lastWarning && !member.node.signal.aborted) {
        member.logger.warn({ error }, warning);
      }
      lastWarning = warning;
    }
    isBusy = false;
  };
  return every(CHECK_INTERVAL_MS, () => {
    if (!isBusy && member.node.isLeader()) {
      void check();
    }
  });
}

async function completeOnce(member: Member): Promise<void> {
  if (!isDeepStrictEqual(recordsOf(member.members()), member.setting('members'))) {
    await changeRecords(member, recordsOf);
  }
  const waiting = member.members().filter(({ node, isLearner, record }) => node && isLearner && record?.shouldVote);
  // Start all promotions at once, so that a learner that is down does not delay the promotion of the other learners.
  const outcomes = await Promise.allSettled(waiting.map(({ ID }) => promoteMember(member, ID)));
  const failure = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failure !== undefined) {
    throw failure.reason;
  }
}

/** Replaces the records. Resolves with the list from which the new records were computed. */
async function changeRecords(
  member: Member,
  change: (members: readonly ListedMember[]) => readonly MemberRecord[],
): Promise<readonly ListedMember[]> {
  let members: readonly ListedMember[] = [];
  await member.changeSetting('members', () => {
    members = member.members();
    return change(members).toSorted((left, right) => (left.id < right.id ? -1 : 1));
  });
  return members;
}

/** The longest text of a member's peer URLs, taken together. */
const PEER_URLS_LENGTH_MAX = 4096;

function checkPeerUrls(peerUrls: readonly string[], others: readonly ListedMember[]): void {
  const isValid = (url: string): boolean =>
    /^https?:\/\/[^/?#]+$/.test(url) && URL.canParse(url) && new URL(url).port !== '';
  if (peerUrls.join().length > PEER_URLS_LENGTH_MAX) {
    const details = `etcdserver: the peer URLs exceed ${PEER_URLS_LENGTH_MAX} characters`;
    throw new StatusError(status.INVALID_ARGUMENT, details);
  }
  if (peerUrls.length === 0 || !peerUrls.every(isValid)) {
    throw new StatusError(status.INVALID_ARGUMENT, 'etcdserver: given member URLs are invalid');
  }
  const isTaken = (address: string): boolean =>
    others.some(({ peerURLs, node }) => node?.addr === address || hasAddress(peerURLs, address));
  if (peerUrls.some((url) => isTaken(new URL(url).host))) {
    throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: Peer URLs already exists');
  }
}

function withListedIds(error: unknown, members: readonly ListedMember[]): unknown {
  if (!(error instanceof MembershipError)) {
    return error;
  }
  const unresponsive = error.unresponsiveVoters.map((nodeId) => listedIdOf(members, nodeId));
  return new StatusError(status.FAILED_PRECONDITION, formatMembershipError(error, unresponsive));
}

function notInSync(): StatusError {
  return new StatusError(
    status.FAILED_PRECONDITION,
    'etcdserver: can only promote a learner member which is in sync with leader',
  );
}
