/** Members as users write them. */
import { checkNodeId, checkNodeIds, checkObject } from '../base/arguments.ts';
import { describeValue } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import { frozen } from '../core/frozen.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode, JsonValue, MembershipChange } from '../core/membership/membership.ts';
import type { Network } from '../ports/network.ts';

/** What an application says of a node: it becomes part of the log, and must come back from there as it went in. */

/** It is in every snapshot, and in every entry that changes a member. */
const METADATA_LENGTH_MAX = 64 * 1024;

/**
 * A copy, made of the text that is stored.
 * @throws TypeError naming the place of what is no JSON, RangeError when it is longer than 64 KiB
 */
export function checkedMetadata(metadata: JsonValue): JsonValue {
  checkJson(metadata, 'metadata', []);
  const text = JSON.stringify(metadata);
  if (text.length > METADATA_LENGTH_MAX) {
    throw new RangeError(`metadata has ${text.length} characters as JSON, more than ${METADATA_LENGTH_MAX}`);
  }
  return JSON.parse(text);
}

function checkJson(value: unknown, place: string, above: readonly unknown[]): void {
  if (value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value)) {
    return;
  }
  if (above.includes(value)) {
    throw new TypeError(`${place} contains itself: it is no JSON value`);
  }
  if (Array.isArray(value)) {
    // Not `forEach`, which passes over holes.
    for (const [position, item] of value.entries()) {
      checkJson(item, `${place}[${position}]`, [...above, value]);
    }
  } else if (isPlainObject(value)) {
    for (const [name, item] of Object.entries(value)) {
      checkJson(item, `${place}.${name}`, [...above, value]);
    }
  } else {
    throw new TypeError(`${place} is ${describeValue(value)}, which is no JSON value`);
  }
}

function isPlainObject(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) {
    return false;
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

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

/** Is this a change of the membership at all? Whether it is possible is for the leader to say. */

/** What each change says besides its type. */
const PARTS: { readonly [Type in MembershipChange['type']]: 'ids' | 'nodes' | 'changes' } = {
  'add-voter-ids': 'ids',
  'add-voters': 'nodes',
  'remove-voters': 'ids',
  'replace-all-voters': 'ids',
  'add-nodes': 'nodes',
  'set-nodes': 'nodes',
  'remove-nodes': 'ids',
  'replace-all-nodes': 'nodes',
  batch: 'changes',
};

/** @throws TypeError, RangeError */
export function checkChange(change: MembershipChange<NodeInfo>): void {
  checkObject('a change of the membership', change);
  const { type } = change;
  if (!Object.hasOwn(PARTS, type)) {
    const types = Object.keys(PARTS).join(', ');
    throw new TypeError(
      `the type of a change is one of ${types}, not ${describeValue(type)}; to name all voters, give their ids as an array`,
    );
  }
  checkOptionNames(`the change '${type}'`, change as object, { type: true, [PARTS[type]]: true });
  if ('ids' in change) {
    checkNodeIds(change.ids);
  } else if ('nodes' in change) {
    checkNodeInfos(change.nodes);
  } else {
    checkChanges(change.changes);
  }
}

function checkChanges(changes: readonly MembershipChange<NodeInfo>[]): void {
  if (!Array.isArray(changes)) {
    throw new TypeError(`changes are given as an array, not as ${describeValue(changes)}`);
  }
  for (const part of changes) {
    checkChange(part);
  }
}
