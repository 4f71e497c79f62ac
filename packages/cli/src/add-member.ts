/** Adds a node to a running cluster and shows its progress, for `add` and `groups add`. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterStatus } from 'zlayer-consensus/operations';
import type { ClusterClient } from './cluster-client.ts';
import type { Context } from './context.ts';
import { formatCount, formatSnapshotProgress } from './format.ts';

/** The default time limit. It must allow for copying the whole state, as that of `replace-state` does. */
export const ADD_TIMEOUT_MS = 600_000;

const PROGRESS_INTERVAL_MS = 2000;

export interface NewMember {
  readonly id: number;
  readonly address: string;
  readonly role: 'voter' | 'learner';
  readonly timeoutMs?: number;
}

/** Resolves when the node has caught up and has its role. Until then, prints its progress to stderr. */
export async function addMember(context: Context, client: ClusterClient, member: NewMember): Promise<void> {
  const { id, address, role, timeoutMs = ADD_TIMEOUT_MS } = member;
  const finished = new AbortController();
  const printing = printProgress(context, client, id, finished.signal);
  try {
    await client.runAction(role === 'voter' ? 'addVoter' : 'addLearner', { id, address }, timeoutMs);
  } finally {
    finished.abort();
    await printing;
  }
}

/** Prints a line whenever the progress has changed, until `signal` aborts. Never rejects. */
async function printProgress(context: Context, client: ClusterClient, id: number, signal: AbortSignal): Promise<void> {
  let previous = '';
  while (!signal.aborted) {
    let progress: string;
    try {
      await sleep(PROGRESS_INTERVAL_MS, undefined, { signal });
      progress = describeProgress(await client.status(undefined, signal), id);
    } catch (error) {
      progress = `its progress is unknown (${String(error)})`;
    }
    if (progress !== previous && !signal.aborted) {
      context.note(`node ${id}: ${progress}`);
    }
    previous = progress;
  }
}

function describeProgress({ leader, members }: ClusterStatus, id: number): string {
  if (leader === null) {
    return 'waiting, because the cluster has no leader; see the status command';
  }
  const member = members.find((each) => each.id === id);
  if (member === undefined) {
    return 'not a member yet; the leader may be building a snapshot for it';
  }
  if (member.snapshotProgress) {
    return `receiving a snapshot: ${formatSnapshotProgress(member.snapshotProgress)}`;
  }
  if (member.connectionError) {
    return 'not reachable; see the status command';
  }
  const { lag } = member;
  return lag === null ? 'waiting for data' : `${formatCount(lag, 'entry', 'entries')} behind`;
}
