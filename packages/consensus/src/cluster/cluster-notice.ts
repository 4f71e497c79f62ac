/**
 * A *notice* tells a node of another cluster that the sender's cluster is serving. Nodes of two clusters refuse each
 * other's connections, so a notice is a connection attempt that names a reserved store. Only a node can send one. A
 * release without notices refuses it like any other connection.
 */

import { withTimeout } from '../base/deadline.ts';
import type { Environment } from '../base/environment.ts';
import { type Envelope, isClientId, type Network, type Peer } from '../base/ports/network.ts';
import { callPeer } from '../codec/rpc/methods.ts';

const NOTICE_STORE = 'notice';

export function isNotice({ from, toInstanceId }: Envelope): boolean {
  return toInstanceId === NOTICE_STORE && !isClientId(from);
}

/** Sends a notice once. Never rejects. */
export async function sendNotice(
  { timers, config, stopSignal }: Environment,
  network: Network,
  { nodeId, addr }: Pick<Peer, 'nodeId' | 'addr'>,
): Promise<void> {
  const ignore = (): void => undefined;
  const options = { signal: stopSignal, timeoutMs: config.rpcTimeoutMs };
  const connection = network.connect(
    { nodeId, addr, instanceId: NOTICE_STORE },
    { onMessage: ignore, onUnreachable: ignore },
  );
  // Any request opens the connection. It fails even if the notice arrives, and senders repeat their notices.
  await withTimeout(timers, options, (signal) => callPeer(connection, 'readIndex', {}, { ...options, signal })).catch(
    ignore,
  );
  connection.close();
}
