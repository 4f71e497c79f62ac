/**
 * The encoding of a cluster configuration. It is canonical: equal memberships have equal bytes on every node.
 *
 * ```text
 *   configs: u8, each  voters: u32, each  id: u64      ascending
 *   retainRemoved: u8
 *   nodes: u32, each   id: u64 | addr | instanceId | metadata? as JSON text      ascending
 * ```
 */

import { SerializationError } from '../base/errors.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import type { BasicNode, JsonValue, Membership, StoredMembership } from '../core/membership/membership.ts';
import { ByteReader, ByteWriter, type MakeError } from './bytes.ts';

const CONFIGS_MAX = 2;
const ID_BYTES = 8;

/** The smallest encoded node: an ID, two empty strings and a presence flag. */
const NODE_BYTES_MIN = ID_BYTES + 4 + 4 + 1;

/** Encodes a membership. The caller owns the result. */
export function encodeMembership(membership: Membership): Uint8Array {
  const writer = new ByteWriter();
  writeMembership(writer, membership);
  return writer.finish();
}

export function decodeMembership(bytes: Uint8Array, makeError: MakeError): Membership {
  const reader = new ByteReader(bytes, makeError);
  const membership = readMembership(reader);
  reader.end();
  return membership;
}

/**
 * Encodes and decodes the nodes, so that the caller holds the same values that other nodes will read from the log.
 * @throws SerializationError if the encoded nodes cannot be decoded
 */
export function roundTripNodes(nodes: ReadonlyMap<NodeId, BasicNode>): ReadonlyMap<NodeId, BasicNode> {
  const unreadable = (problem: string, cause?: unknown): SerializationError =>
    new SerializationError(`cannot store the members' addresses and metadata: ${problem}`, cause);
  return decodeMembership(encodeMembership({ configs: [], nodes, retainRemoved: false }), unreadable).nodes;
}

function writeMembership(writer: ByteWriter, membership: Membership): void {
  const { configs, nodes, retainRemoved } = membership;
  if (configs.length > CONFIGS_MAX) {
    throw new RangeError(`a membership has at most ${CONFIGS_MAX} configs, not ${configs.length}`);
  }
  writer.u8(configs.length);
  for (const config of configs) {
    writer.u32(config.length);
    for (const id of ascending(config)) {
      writer.counter(id);
    }
  }
  writer.boolean(retainRemoved);
  writer.u32(nodes.size);
  for (const id of ascending([...nodes.keys()])) {
    writer.counter(id);
    const node = nodes.get(id);
    if (node !== undefined) {
      writeNode(writer, node);
    }
  }
}

function readMembership(reader: ByteReader): Membership {
  const configCount = reader.u8();
  if (configCount > CONFIGS_MAX) {
    throw reader.problem(`a membership has at most ${CONFIGS_MAX} configs, not ${configCount}`);
  }
  const configs: NodeId[][] = [];
  for (let i = 0; i < configCount; i++) {
    configs.push(readConfig(reader));
  }
  const retainRemoved = reader.boolean();
  return { configs, nodes: readNodes(reader), retainRemoved };
}

/** Writes a membership, and the ID of the entry that contains it. */
export function writeStoredMembership(writer: ByteWriter, stored: StoredMembership): void {
  writer.logId(stored.logId);
  writeMembership(writer, stored.membership);
}

/** Reads what `writeStoredMembership` wrote. */
export function readStoredMembership(reader: ByteReader): StoredMembership {
  const id = reader.logId();
  return { logId: id, membership: readMembership(reader) };
}

function readConfig(reader: ByteReader): NodeId[] {
  const config: NodeId[] = [];
  const count = reader.count(ID_BYTES);
  let previous = 0;
  for (let i = 0; i < count; i++) {
    const id = readNextId(reader, previous);
    config.push(id);
    previous = id;
  }
  return config;
}

function readNodes(reader: ByteReader): Map<NodeId, BasicNode> {
  const nodes = new Map<NodeId, BasicNode>();
  const count = reader.count(NODE_BYTES_MIN);
  let previous = 0;
  for (let i = 0; i < count; i++) {
    const id = readNextId(reader, previous);
    nodes.set(id, readNode(reader));
    previous = id;
  }
  return nodes;
}

/** Reads a node ID. The encoding is canonical, so IDs must be strictly ascending. */
function readNextId(reader: ByteReader, previous: number): NodeId {
  const id = reader.nodeId();
  if (id <= previous) {
    throw reader.problem(`node ids are not ascending: ${id} follows ${previous}`);
  }
  return id;
}

function writeNode(writer: ByteWriter, { addr, instanceId, metadata }: BasicNode): void {
  writer.string(addr);
  writer.string(instanceId);
  writer.optional(metadata, (value) => writeJson(writer, value));
}

function readNode(reader: ByteReader): BasicNode {
  const addr = reader.string();
  const instanceId = reader.string();
  const metadata = reader.optional(() => readMetadata(reader));
  return { addr, instanceId, metadata };
}

function readMetadata(reader: ByteReader): JsonValue {
  const metadata = readJson(reader);
  if (metadata === null) {
    throw reader.problem('metadata is marked as present, but is null');
  }
  return metadata;
}

/** Writes a JSON value as a string. */
export function writeJson(writer: ByteWriter, value: JsonValue): void {
  const text: string | undefined = JSON.stringify(value);
  if (text === undefined) {
    throw new RangeError(`${String(value)} is not a JSON value`);
  }
  writer.string(text);
}

/** Reads a JSON value. Accepts only the output of `JSON.stringify`, so that encoding it again gives the same bytes. */
export function readJson(reader: ByteReader): JsonValue {
  const text = reader.string();
  let value: JsonValue;
  let again: string;
  try {
    value = JSON.parse(text);
    again = JSON.stringify(value);
  } catch (error) {
    throw reader.problem('invalid JSON', error);
  }
  if (again !== text) {
    throw reader.problem('JSON is not in canonical form');
  }
  return value;
}

function ascending(ids: readonly NodeId[]): readonly NodeId[] {
  const sorted = [...ids].sort((a, b) => a - b);
  for (const [i, id] of sorted.entries()) {
    if (!isNodeId(id) || id === sorted[i - 1]) {
      throw new RangeError(`node ids must be unique positive safe integers: ${ids.join(', ')}`);
    }
  }
  return sorted;
}
