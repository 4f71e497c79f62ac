/**
 * A *notice* tells a node of another cluster that the sender's cluster is serving. Nodes of two clusters refuse each
 * other's connections, so a notice is a connection attempt that names a reserved store. Only a node can send one. A
 * release without notices refuses it like any other connection. The store's name has a checksum of the cluster name, so
 * that a notice counts only between clusters of one name.
 */

import { crcOfText } from '../base/crc.ts';
import { withTimeout } from '../base/deadline.ts';
import type { Environment } from '../base/environment.ts';
import { type Envelope, isClientId, type Network, type Peer } from '../base/ports/network.ts';
import { callPeer } from '../codec/rpc/methods.ts';

const NOTICE_PREFIX = 'notice-';

function noticeStore(clusterName: string): string {
  return `${NOTICE_PREFIX}${crcOfText(clusterName)}`;
}

export function isNotice({ from, toInstanceId }: Envelope): boolean {
  return toInstanceId.startsWith(NOTICE_PREFIX) && !isClientId(from);
}

/** True for a notice from a cluster of this name. */
export function isNoticeFrom(envelope: Envelope, clusterName: string): boolean {
  return isNotice(envelope) && envelope.toInstanceId === noticeStore(clusterName);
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
    { nodeId, addr, instanceId: noticeStore(config.clusterName) },
    { onMessage: ignore, onUnreachable: ignore },
  );
  // Any request opens the connection. It fails even if the notice arrives, and senders repeat their notices.
  await withTimeout(timers, options, (signal) => callPeer(connection, 'readIndex', {}, { ...options, signal })).catch(
    ignore,
  );
  connection.close();
}
