/** Replaces, demotes and promotes members, and transfers leadership. */
import { rm } from 'node:fs/promises';
import { RpcError } from '../../shared/rpc.ts';
import type { Cluster, Member, MemberStatus } from '../cluster/cluster.ts';
import type { PlannedFault } from './fault.ts';
import { inOrder, type Nemesis, names, type OngoingFault } from './nemesis.ts';

const LEADER_MS = 5000;

export const membership: Nemesis = async (fault, { cluster }) => {
  if (fault.variant === 'transfer') {
    return await transfer(cluster, fault);
  }
  const members = await inOrder(cluster, fault, fault.variant === 'replace-leader' || fault.strength < 0.3);
  const victim = members.find((member) => member.isUp && !member.isClaimed);
  if (victim === undefined) {
    return null;
  }
  victim.isClaimed = true;
  try {
    return fault.variant === 'demote' ? await demote(cluster, victim) : await replace(cluster, victim);
  } catch (error) {
    victim.isClaimed = false;
    throw error;
  }
};

async function transfer(cluster: Cluster, fault: PlannedFault): Promise<OngoingFault | null> {
  const leader = await cluster.leader();
  if (leader === null) {
    return null;
  }
  const [target] = (await inOrder(cluster, fault, false)).filter((member) => member !== leader.member);
  const nodeId = fault.strength < 0.3 || target === undefined ? null : target.nodeId;
  const outcome = await outcomeOf(() => cluster.call(leader.member, 'transfer', { nodeId }));
  return {
    what: `transfer from node ${leader.member.nodeId} to ${nodeId ?? 'any'}: ${outcome}`,
    end: async () => undefined,
  };
}

/** Demotes the victim to a learner for the duration of the fault. If promotion fails, the heal phase retries it. */
async function demote(cluster: Cluster, victim: Member): Promise<OngoingFault> {
  const { nodeId } = victim;
  const outcome = await outcomeOf(async () => {
    const leader = await cluster.waitForLeader(LEADER_MS);
    const nodeIds = leader.voterIds.filter((id) => id !== nodeId);
    await cluster.call(leader.member, 'change-voters', { nodeIds });
  });
  return {
    what: `demote ${names([victim])}: ${outcome}`,
    async end() {
      try {
        await outcomeOf(() => addVoter(cluster, victim));
      } finally {
        victim.isClaimed = false;
      }
    },
  };
}

/** Removes the victim, and starts a node with a new ID and an empty directory in its slot. */
async function replace(cluster: Cluster, victim: Member): Promise<OngoingFault> {
  const outcome = await outcomeOf(async () => {
    const leader = await cluster.waitForLeader(LEADER_MS);
    await cluster.call(leader.member, 'remove', { nodeId: victim.nodeId });
  });
  const what = `remove ${names([victim])}: ${outcome}`;
  const wasRemoved = outcome === 'done' || (await isRemoved(cluster, victim.nodeId));
  // The removal is in doubt, so the node may still be a member and must keep its data.
  if (!wasRemoved) {
    const end = async (): Promise<void> => {
      victim.isClaimed = false;
    };
    return { what, end };
  }
  await cluster.kill(victim);
  await rm(cluster.directoryOf(victim), { recursive: true, force: true });
  victim.nodeId = victim.nextNodeId();
  await cluster.start(victim);
  return {
    what: `${what}; replace it with node ${victim.nodeId}`,
    async end() {
      try {
        await outcomeOf(() => addVoter(cluster, victim));
      } finally {
        victim.isClaimed = false;
      }
    },
  };
}

export async function addVoter(cluster: Cluster, member: Member): Promise<void> {
  const leader = await cluster.waitForLeader(LEADER_MS);
  await cluster.call(leader.member, 'add-voter', { nodeId: member.nodeId, address: cluster.addressOf(member) });
}

/** True if a leader that has just served a linearizable read does not list the node as a member. */
async function isRemoved(cluster: Cluster, nodeId: number): Promise<boolean> {
  const leader = await cluster.leader();
  if (leader === null) {
    return false;
  }
  try {
    await cluster.call(leader.member, 'serve', { timeoutMs: LEADER_MS });
    const status: Omit<MemberStatus, 'member'> = await cluster.call(leader.member, 'status', null);
    return status.role === 'leader' && !status.memberIds.includes(nodeId);
  } catch {
    return false;
  }
}

/** Returns 'done' or a description of the error. Other faults can make a change fail, which is not a finding. */
export async function outcomeOf(change: () => Promise<unknown>): Promise<string> {
  try {
    await change();
    return 'done';
  } catch (error) {
    if (error instanceof RpcError) {
      return error.code === '' ? error.message.split('\n', 1).join() : error.code;
    }
    return error instanceof Error ? error.message : String(error);
  }
}
