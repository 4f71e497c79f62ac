/** Validates the descriptions of members and membership changes that an application passes in. */

import { types } from 'node:util';
import { describeValue } from '../../base/errors.ts';
import type { Network } from '../../base/ports/network.ts';
import { checkNodeId, checkNodeIds, checkObject, checkOptions, type OptionRules } from '../../base/validation.ts';
import { frozen } from '../../core/frozen.ts';
import type { NodeId } from '../../core/ids.ts';
import type { BasicNode, JsonValue, MembershipChange } from '../../core/membership/membership.ts';

/** The maximum length of a node's metadata as JSON. Metadata is stored in every snapshot and membership entry. */
const METADATA_LENGTH_MAX = 64 * 1024;

/**
 * Returns a copy that has passed through JSON, so that it equals what other nodes read from the log.
 * @throws TypeError with the path of a value that is not JSON
 * @throws RangeError if the JSON is longer than 64 KiB
 */
export function checkedMetadata(metadata: JsonValue): JsonValue {
  checkJson(metadata, 'metadata', []);
  const json = JSON.stringify(metadata);
  if (json.length > METADATA_LENGTH_MAX) {
    throw new RangeError(`metadata has ${json.length} characters as JSON, more than ${METADATA_LENGTH_MAX}`);
  }
  return JSON.parse(json);
}

function checkJson(value: unknown, path: string, ancestors: readonly unknown[]): void {
  const isJsonPrimitive =
    value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
  if (isJsonPrimitive) {
    return;
  }
  if (ancestors.includes(value)) {
    throw new TypeError(`${path} contains itself: it is not a JSON value`);
  }
  if (Array.isArray(value)) {
    // `forEach` would skip holes.
    for (const [position, item] of value.entries()) {
      checkJson(item, `${path}[${position}]`, [...ancestors, value]);
    }
  } else if (isPlainObject(value)) {
    for (const [name, item] of Object.entries(value)) {
      checkJson(item, `${path}.${name}`, [...ancestors, value]);
    }
  } else {
    throw new TypeError(`${path} is ${describeValue(value)}, which is not a JSON value`);
  }
}

function isPlainObject(value: unknown): value is object {
  if (typeof value !== 'object' || value === null) {
    return false;
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Describes a member. Its instance ID is not included, because the leader obtains that from the node itself. */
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

/** Returns the rule that an address violates, or `null` if it is well-formed. */
export function addressProblem(network: AddressRules, address: unknown): string | null {
  if (typeof address !== 'string' || address === '') {
    return 'must be a non-empty string, such as 127.0.0.1:9000';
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

/** The fields of a `NodeInfo`. `instanceId` is accepted and ignored, so that a node from a membership can be passed. */
const INFO_NAMES: OptionRules<NodeInfo & Pick<BasicNode, 'instanceId'>> = {
  addr: true,
  metadata: true,
  instanceId: true,
};

/** @throws TypeError or RangeError if the value is malformed. Addresses are checked later. */
export function checkNodeInfos(nodes: ReadonlyMap<NodeId, NodeInfo>): void {
  if (!types.isMap(nodes)) {
    throw new TypeError(`nodes must be a Map from IDs to { addr, metadata }, not ${describeValue(nodes)}`);
  }
  for (const [id, info] of nodes) {
    checkNodeId(id);
    checkNodeInfo(info);
  }
}

/** @throws TypeError, RangeError */
export function checkNodeInfo(info: NodeInfo): void {
  checkOptions('a node', info, INFO_NAMES);
  checkedMetadata(info.metadata ?? null);
}

/** The field that each type of change has besides `type`. */
const CHANGE_FIELDS: { readonly [Type in MembershipChange['type']]: 'ids' | 'nodes' | 'changes' } = {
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

/** @throws TypeError or RangeError if the change is malformed. The leader decides whether it is possible. */
export function checkChange(change: MembershipChange<NodeInfo>): void {
  checkObject('a membership change', change);
  const { type } = change;
  if (!Object.hasOwn(CHANGE_FIELDS, type)) {
    const types = Object.keys(CHANGE_FIELDS).join(', ');
    throw new TypeError(
      `the type of a change must be one of ${types}, not ${describeValue(type)}; to replace all voters, pass an array of their IDs`,
    );
  }
  checkOptions(`the change '${type}'`, change as object, { type: true, [CHANGE_FIELDS[type]]: true });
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
    throw new TypeError(`changes must be an array, not ${describeValue(changes)}`);
  }
  for (const part of changes) {
    checkChange(part);
  }
}
