/** Lets a node add itself to an existing cluster as a learner. */

import { ConsensusError } from '../base/errors.ts';
import { isError } from '../base/realm.ts';
import type { NodeId } from '../core/ids.ts';
import type { AddLearnerOptions } from '../node/membership/members.ts';
import { waitUntil } from '../node/methods/leadership.ts';
import type { Runtime } from '../node/runtime/runtime.ts';

/** The methods of `ConsensusClient` that a joining node uses. */
export interface JoinClient {
  status(): Promise<{ readonly members: readonly { readonly id: NodeId; readonly contactAgeMs: number | null }[] }>;
  addLearner(nodeId: NodeId, address: string, options: AddLearnerOptions): Promise<void>;
  removeMember(nodeId: NodeId): Promise<void>;
}

/**
 * How long the *old member* must be unreachable before this node removes it. The old member has this node's ID, but the
 * instance ID of a different data directory. It is assumed to be this node from before it lost its data. The wait
 * protects another process that was given the same ID by mistake, which would keep responding to the leader.
 */
const OLD_MEMBER_TIMEOUT_MS = 60_000;

export interface JoinOptions extends Pick<AddLearnerOptions, 'metadata' | 'signal'> {
  /**
   * How long a member with this node's ID, but another data directory, must be unreachable before this node removes it.
   * Default: `OLD_MEMBER_TIMEOUT_MS`.
   */
  readonly oldMemberTimeoutMs?: number;
}

/**
 * Resolves when this node is a member, adding it as a learner if necessary. Retries without limit, because the cluster
 * may not exist yet.
 * @throws StoppedError or FatalError if the node stops first
 */
export async function joinCluster(
  runtime: Runtime,
  client: JoinClient,
  { metadata, signal, oldMemberTimeoutMs = OLD_MEMBER_TIMEOUT_MS }: JoinOptions = {},
): Promise<void> {
  const { nodeId, config, logger } = runtime.env;
  const { address } = runtime;
  let lastReason = '';
  let hasWaited = false;
  for (;;) {
    runtime.assertRunning();
    try {
      const { members } = await client.status();
      const isKnown = members.some(({ id }) => id === nodeId);
      if (isKnown && isMember(runtime)) {
        return;
      }
      if (isKnown && !hasWaited) {
        // The leader may be about to replicate the membership to this node.
        hasWaited = true;
        await waitUntil(runtime, () => isMember(runtime), { signal, timeoutMs: config.electionTimeoutMaxMs });
        continue;
      }
      await client.addLearner(nodeId, address, { blocking: false, metadata });
      return;
    } catch (error) {
      runtime.assertRunning();
      const reason = await removeOldMembership(runtime, client, error, oldMemberTimeoutMs);
      if (reason !== lastReason) {
        lastReason = reason;
        logger.info(
          { nodeId, code: ConsensusError.is(error) ? error.code : null },
          `node ${nodeId} is waiting to join the cluster: ${reason}`,
        );
      }
    }
    await waitUntil(runtime, () => false, { signal, timeoutMs: config.electionTimeoutMaxMs });
  }
}

/** Returns true if the membership that this node knows lists this node with its current instance ID. */
function isMember({ status, identity }: Runtime): boolean {
  return status.membership.membership.nodes.get(status.nodeId)?.instanceId === identity.local.instanceId;
}

/**
 * Handles a failed attempt to join. If the cause is an old member (see `OLD_MEMBER_TIMEOUT_MS`) that has been
 * unreachable for `timeoutMs`, removes that member. Returns a text for the log that says why this node is still
 * waiting.
 */
async function removeOldMembership(
  runtime: Runtime,
  client: JoinClient,
  error: unknown,
  timeoutMs: number,
): Promise<string> {
  if (ConsensusError.is(error) && error.code === 'NO_CLUSTER') {
    // Do not log the error's own message. It names a different peer in each attempt, and advises a bootstrap, which is
    // wrong after a loss of data.
    return 'it has not reached a peer that belongs to a cluster';
  }
  const message = isError(error) ? error.message : String(error);
  const hasOldMember = ConsensusError.is(error) && error.code === 'PEER_REFUSED' && error.reason === 'instance';
  if (!hasOldMember) {
    return message;
  }
  const { nodeId } = runtime.env;
  try {
    const { members } = await client.status();
    const contactAgeMs = members.find(({ id }) => id === nodeId)?.contactAgeMs ?? 0;
    if (contactAgeMs < timeoutMs) {
      return `a member with the same ID and another store responded within the last ${timeoutMs} ms: if this node lost its data, wait for that time to pass; otherwise give each node its own ID`;
    }
    const reason = `node ${nodeId} lost its data: removing its old membership in order to join as a new node`;
    runtime.env.events.emit({ type: 'action-requested', action: 'removeMember', identity: null, message: reason });
    await client.removeMember(nodeId);
    return 'its old membership was removed; it joins as a new node next';
  } catch (failure) {
    return isError(failure) ? failure.message : message;
  }
}
