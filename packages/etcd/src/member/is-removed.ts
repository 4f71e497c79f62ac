/** Whether the cluster has removed this member: nobody sends that entry to one that was down at the time. */
import type { CommonNodeOptions, ConsensusNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';

/** `false` while that is not certain: a member that ends by mistake may be missed for the quorum. */
export async function isRemoved(
  node: Pick<ConsensusNode<unknown, unknown>, 'nodeId' | 'address' | 'metrics' | 'health'>,
  { peers, tls, authToken, config }: Pick<CommonNodeOptions, 'peers' | 'tls' | 'authToken' | 'config'>,
): Promise<boolean> {
  const { membership: newest, committedMembership } = node.metrics();
  // After a kill it may not know yet that the entry which added it is committed.
  if (![newest, committedMembership].some(({ membership }) => membership.nodes.has(node.nodeId))) {
    return true;
  }
  if (!node.health().reasons.some(({ code }) => code === 'NOT_MEMBER')) {
    return false;
  }
  const known = [...newest.membership.nodes.values()].map(({ addr }) => addr);
  const endpoints = [...new Set([...known, ...peers])].filter((address) => address !== node.address);
  const credentials = authToken === undefined ? { tls } : { tls, authToken };
  let client: ConsensusClient | null = null;
  try {
    client = new ConsensusClient({ endpoints, ...credentials, clusterName: config?.clusterName });
    const { committedIndex, members } = await client.status();
    // Health takes the word of any peer, also of one that is too far behind to know that this member was added.
    return committedIndex >= newest.logId.index && !members.some(({ id }) => id === node.nodeId);
  } catch {
    // Nobody answers: it is asked again.
    return false;
  } finally {
    await client?.close();
  }
}
