/** A node that asks by itself to become a member, wherever the cluster has its leader. */

import { ConsensusError, type PeerRefusedError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Runtime } from '../engine/runtime.ts';
import { waitUntil } from '../rpc/leadership.ts';
import type { AddLearnerOptions } from './members.ts';

/** The cluster, as a node sees it that is no member yet: a `ConsensusClient`. */
export interface JoinClient {
  status(): Promise<{ readonly members: readonly { readonly id: NodeId; readonly contactAgeMs: number | null }[] }>;
  addLearner(nodeId: NodeId, address: string, options: AddLearnerOptions): Promise<void>;
  removeMember(nodeId: NodeId): Promise<void>;
}

/**
 * A member under this node's id whose store is another one and that nobody has heard for so long is what this node was
 * before it lost its data. Another process that only has the same id by mistake is heard.
 */
const FORMER_SELF_SILENT_MS = 60_000;

export interface JoinOptions extends Pick<AddLearnerOptions, 'metadata' | 'signal'> {
  /** Default 60,000. */
  readonly formerSelfSilentMs?: number;
}

/**
 * Resolves when the cluster has this node as a member, as a learner if it was none. Asks again and again, as the cluster
 * may not be there yet.
 * @throws StoppedError, FatalError when the node stops before
 */
export async function joinCluster(
  runtime: Runtime,
  door: JoinClient,
  { metadata, signal, formerSelfSilentMs = FORMER_SELF_SILENT_MS }: JoinOptions = {},
): Promise<void> {
  const { nodeId, address, config, logger } = runtime.context;
  let said = '';
  let isAwaited = false;
  for (;;) {
    runtime.assertRunning();
    try {
      const { members } = await door.status();
      const isKnown = members.some(({ id }) => id === nodeId);
      if (isKnown && isMember(runtime)) {
        return;
      }
      if (isKnown && !isAwaited) {
        // The leader may be about to tell it so.
        isAwaited = true;
        await waitUntil(runtime, () => isMember(runtime), { signal, timeoutMs: config.electionTimeoutMaxMs });
        continue;
      }
      await door.addLearner(nodeId, address, { blocking: false, metadata });
      return;
    } catch (error) {
      runtime.assertRunning();
      const why = await letGo(runtime, door, error, formerSelfSilentMs);
      if (why !== said) {
        said = why;
        logger.info(
          { nodeId, code: ConsensusError.is(error) ? error.code : null },
          `node ${nodeId} asks the cluster to take it, and waits: ${why}`,
        );
      }
    }
    await waitUntil(runtime, () => false, { signal, timeoutMs: config.electionTimeoutMaxMs });
  }
}

/** Its own membership names the store that it has. */
function isMember({ status, context }: Runtime): boolean {
  return status.membership.membership.nodes.get(context.nodeId)?.instanceId === context.identity.local.instanceId;
}

/** Has the cluster remove what this node was before it lost its data, if that is what stands in the way. Says why to wait. */
async function letGo(runtime: Runtime, door: JoinClient, error: unknown, silentMs: number): Promise<string> {
  const message = error instanceof Error ? error.message : String(error);
  if (!ConsensusError.is(error) || error.code !== 'PEER_REFUSED' || (error as PeerRefusedError).reason !== 'instance') {
    return message;
  }
  const { nodeId } = runtime.context;
  try {
    const { members } = await door.status();
    const contactAgeMs = members.find(({ id }) => id === nodeId)?.contactAgeMs ?? 0;
    if (contactAgeMs < silentMs) {
      return `a member with its id and another store was heard within ${silentMs} ms: if this node lost its data, that is the wait; else give each node its own id`;
    }
    const why = `node ${nodeId} lost its data: it has the cluster remove what it was, and joins as new`;
    runtime.context.events.emit({ type: 'action-requested', action: 'removeMember', message: why });
    await door.removeMember(nodeId);
    return 'it is removed, and joins as new';
  } catch (failure) {
    return failure instanceof Error ? failure.message : message;
  }
}
