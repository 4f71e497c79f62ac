/** etcd reads its `--initial-*` flags at the first start only, so operators drop them later. Here they tell its address. */
import { ConfigError, type ConsensusNode } from 'zlayer-consensus';
import type { EtcdOptions } from '../options.ts';
import { membersOf } from './member-list.ts';

/** @throws ConfigError when the default stands in for the URL that the others know: it would be ready, and cut off */
export function checkPeerUrl(
  node: Pick<ConsensusNode<unknown, unknown>, 'nodeId' | 'address' | 'metrics'>,
  { initialCluster, advertisePeerUrl }: EtcdOptions,
): void {
  const members = membersOf(node.metrics());
  const [known] = members.find(({ ID }) => ID === BigInt(node.nodeId))?.peerURLs ?? [];
  const isDefault = initialCluster === undefined && advertisePeerUrl === undefined;
  if (isDefault && members.length > 1 && known !== undefined && new URL(known).host !== node.address) {
    const rule = `is missing, and needed at every start: the other members know this one at ${known}`;
    throw new ConfigError([{ field: 'advertisePeerUrl', rule }]);
  }
}
