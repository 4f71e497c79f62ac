/** Members as users write them. */

import { checkNodeId } from '../base/arguments.ts';
import { describeValue } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { frozen } from '../core/frozen.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode, JsonValue } from '../core/membership/membership.ts';
import type { Network } from '../ports/network.ts';
import { checkedMetadata } from './metadata.ts';

/** Where a member lives. Its store is not for the user to name: the node itself is asked. */
export interface NodeInfo {
  /** `host:port` of the node's Raft endpoint. */
  readonly addr: string;
  /** The application's own data about the node: JSON of at most 64 KiB. Default `null`. */
  readonly metadata?: JsonValue | undefined;
}

type AddressRules = Pick<Network, 'addressProblem'>;

export function basicNode({ addr, metadata }: NodeInfo, instanceId: string): BasicNode {
  return frozen({ addr, instanceId, metadata: checkedMetadata(metadata ?? null) });
}

/** Why nobody could reach a node at this address; `null` when its form is right. */
export function addressProblem(network: AddressRules, address: unknown): string | null {
  if (typeof address !== 'string' || address === '') {
    return 'must be a text that is not empty, such as 127.0.0.1:9000';
  }
  return /\s/.test(address) ? 'must not contain white space' : network.addressProblem(address);
}

/** @throws RangeError or TypeError */
export function checkNode(network: AddressRules, nodeId: NodeId, address: string): void {
  checkNodeId(nodeId);
  const problem = addressProblem(network, address);
  if (problem !== null) {
    throw new TypeError(`the address of node ${nodeId} ${problem}`);
  }
}

/** `instanceId`: nodes may be given as the membership shows them; the store is asked again. */
const INFO_NAMES: OptionNames<NodeInfo & Pick<BasicNode, 'instanceId'>> = {
  addr: true,
  metadata: true,
  instanceId: true,
};

/** @throws TypeError, RangeError for what is no description of nodes at all; their addresses are looked at later */
export function checkNodeInfos(nodes: ReadonlyMap<NodeId, NodeInfo>): void {
  if (!(nodes instanceof Map)) {
    throw new TypeError(`nodes are given as a Map from ids to { addr, metadata }, not as ${describeValue(nodes)}`);
  }
  for (const [id, info] of nodes) {
    checkNodeId(id);
    checkNodeInfo(info);
  }
}

/** @throws TypeError, RangeError */
export function checkNodeInfo(info: NodeInfo): void {
  checkOptionNames('a node', info, INFO_NAMES);
  checkedMetadata(info.metadata ?? null);
}
