/** The heal phase: restores all nodes after the faults, and waits until the cluster is fully available. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster, Member, MemberStatus } from '../cluster/cluster.ts';
import { addVoter } from '../nemesis/membership-faults.ts';

const POLL_MS = 100;
const SERVE_MS = 2000;

/** Resumes or restarts any process that the faults left paused or stopped. */
export async function restoreProcesses(cluster: Cluster): Promise<void> {
  await Promise.all(
    cluster.members.map(async (member) => {
      if (member.isPaused) {
        cluster.resume(member);
      }
      if (member.handle?.isRunning === true && member.stopped === null) {
        return;
      }
      await cluster.kill(member);
      await cluster.start(member);
    }),
  );
}

/**
 * Resolves when every node is a voter and serves a linearizable read, and the cluster has no other members.
 * @throws Error on timeout, with the condition that is still unmet
 */
export async function waitUntilHealed(cluster: Cluster, timeoutMs: number): Promise<void> {
  const deadlineMs = performance.now() + timeoutMs;
  let missing = 'not checked';
  while (performance.now() < deadlineMs) {
    missing = await healStep(cluster);
    if (missing === '') {
      return;
    }
    await delay(POLL_MS);
  }
  throw new Error(`the cluster has not recovered ${timeoutMs / 1000} s after the last fault: ${missing}`);
}

/** Repairs the membership as an operator would. Returns the unmet condition, or '' if the cluster is healed. */
async function healStep(cluster: Cluster): Promise<string> {
  try {
    const leader = await cluster.leader();
    if (leader === null) {
      return `no leader; ${await describeAll(cluster)}`;
    }
    const repair = await repairMembership(cluster, leader);
    if (repair !== '') {
      return repair;
    }
    await Promise.all(cluster.members.map((member) => serves(cluster, member)));
    return '';
  } catch (error) {
    const what = error instanceof Error ? (error.message.split('\n', 1)[0] ?? '') : String(error);
    return `${what}; ${await describeAll(cluster)}`;
  }
}

/** Makes at most one membership change. Returns the problem that it fixed, or '' if there was none. */
async function repairMembership(cluster: Cluster, leader: MemberStatus): Promise<string> {
  const ids = cluster.members.map(({ nodeId }) => nodeId);
  const unknownId = leader.memberIds.find((id) => !ids.includes(id));
  if (unknownId !== undefined) {
    await cluster.call(leader.member, 'remove', { nodeId: unknownId });
    return `node ${unknownId} was still a member`;
  }
  const missing = cluster.members.find(({ nodeId }) => !leader.voterIds.includes(nodeId));
  if (missing === undefined) {
    return '';
  }
  await addVoter(cluster, missing);
  return `node ${missing.nodeId} was not a voter`;
}

async function serves(cluster: Cluster, member: Member): Promise<void> {
  try {
    await cluster.call(member, 'serve', { timeoutMs: SERVE_MS }, SERVE_MS + 1000);
  } catch (error) {
    throw new Error(
      `node ${member.nodeId} cannot serve reads: ${error instanceof Error ? error.message : String(error)}`,
    );
  }
}

async function describeAll(cluster: Cluster): Promise<string> {
  const statuses = await cluster.statuses();
  const states = statuses.map(
    ({ member, role, term, leaderId, appliedIndex, lastLogIndex }) =>
      `node ${member.nodeId} is ${role} in term ${term}, leader ${leaderId ?? 'unknown'}, applied ${appliedIndex} of ${lastLogIndex}`,
  );
  return states.join('; ');
}
