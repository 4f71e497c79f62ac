/**
 * A node that adds another one reaches it; whether the other way works too shows only when leadership moves. So it asks to
 * be called back, under the address at which the cluster knows it.
 */

import { deadlineSignal } from '../base/deadline-signal.ts';
import { PeerRefusedError } from '../base/errors.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { LocalIdentity, Peer } from '../ports/network.ts';

export type CallBackParts = Pick<RuntimeParts, 'nodeId' | 'network' | 'timers' | 'config'>;

/** @throws PeerRefusedError when somebody else answers, or nobody */
export async function callBack(parts: CallBackParts, caller: Peer, signal: AbortSignal): Promise<void> {
  const found = await answerAt(parts, caller.addr, signal);
  if (typeof found !== 'string' && found.instanceId === caller.instanceId) {
    return;
  }
  const why = typeof found === 'string' ? found : `node ${found.nodeId} of cluster name '${found.clusterName}' answers`;
  throw new PeerRefusedError(
    'address',
    `node ${parts.nodeId} can't reach node ${caller.nodeId} at ${caller.addr}: ${why}. Correct that address, or open the way`,
  );
}

/** Returns the node that answers, or why nobody does. */
async function answerAt(
  { network, timers, config }: CallBackParts,
  addr: string,
  caller: AbortSignal,
): Promise<LocalIdentity | string> {
  // The caller waits for so long, and shall hear what came of it.
  const timeoutMs = config.rpcTimeoutMs / 2;
  const { signal, release } = deadlineSignal(timers, { signal: caller, timeoutMs });
  try {
    return await network.handshake(addr, { signal });
  } catch (error) {
    if (signal.aborted) {
      return `nobody answered within ${timeoutMs} ms`;
    }
    return error instanceof Error ? error.message : String(error);
  } finally {
    release();
  }
}
