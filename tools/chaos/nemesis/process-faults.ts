/** Kills, pauses, occupies and restarts node processes. */
import type { Cluster, Member } from '../cluster/cluster.ts';
import { claimVictims, inOrder, type Nemesis, names, release } from './nemesis.ts';

/** How long to wait for a restarted node to serve. A node that never recovers is reported by the heal phase. */
const SERVES_MS = 10_000;

/** Kills all victims at once, and restarts them at once. */
export const kill: Nemesis = async (fault, { cluster }) => {
  const victims = await claimVictims(cluster, fault);
  if (victims.length === 0) {
    return null;
  }
  await Promise.all(victims.map((victim) => cluster.kill(victim)));
  return {
    what: `kill -9 ${names(victims)}`,
    end: () => endAll(victims, (victim) => cluster.start(victim)),
  };
};

/** Sends SIGSTOP, then SIGCONT after more than an election timeout, so that the node resumes with stale state. */
export const pause: Nemesis = async (fault, { cluster }) => {
  const victims = await claimVictims(cluster, fault);
  if (victims.length === 0) {
    return null;
  }
  for (const victim of victims) {
    cluster.pause(victim);
  }
  return {
    what: `SIGSTOP ${names(victims)}`,
    end: () => endAll(victims, async (victim) => cluster.resume(victim)),
  };
};

/** Imitates a busy application. Stuck lookups affect all nodes and claim none, so that `kill` causes elections meanwhile. */
export const neighbour: Nemesis = async (fault, { cluster }) => {
  const { variant, holdMs, strength } = fault;
  const isLookups = variant === 'lookups';
  const claimed = isLookups
    ? []
    : await claimVictims(cluster, { ...fault, variant: strength < 0.5 ? 'leader' : 'one' });
  const victims = isLookups ? cluster.members.filter(({ isUp, isClaimed }) => isUp && !isClaimed) : claimed;
  if (victims.length === 0) {
    return null;
  }
  // The call fails if another fault ends or pauses the process. The process itself reports a failure of the work.
  const calls = Promise.allSettled(victims.map((victim) => cluster.call(victim, 'occupy', { variant, holdMs })));
  return { what: `occupy the ${variant} of ${names(victims)}`, end: () => calls.then(() => release(claimed)) };
};

/** Restarts each node gracefully, and waits for it to serve before restarting the next. */
export const restart: Nemesis = async (fault, { cluster, signal }) => {
  const members = await inOrder(cluster, fault, fault.strength < 0.5);
  const restarted: Member[] = [];
  for (const member of members) {
    if (member.isClaimed || !member.isUp || signal.aborted) {
      continue;
    }
    member.isClaimed = true;
    try {
      await restartOne(cluster, member);
      restarted.push(member);
    } finally {
      member.isClaimed = false;
    }
  }
  return restarted.length === 0 ? null : { what: `restart ${names(restarted)}`, end: async () => undefined };
};

async function restartOne(cluster: Cluster, member: Member): Promise<void> {
  try {
    await cluster.stop(member);
  } finally {
    await cluster.start(member);
  }
  // Other faults may keep the node from serving. The rolling restart continues regardless.
  await cluster.call(member, 'serve', { timeoutMs: SERVES_MS }, SERVES_MS + 1000).catch(() => undefined);
}

/** Ends the fault on every victim and releases them all, then throws the first error, if any. */
export async function endAll(victims: readonly Member[], end: (victim: Member) => Promise<void>): Promise<void> {
  const results = await Promise.allSettled(victims.map(end));
  release(victims);
  const failed = results.find((result) => result.status === 'rejected');
  if (failed !== undefined) {
    throw failed.reason;
  }
}
