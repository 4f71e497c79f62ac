/** What a node tells whoever asks at its address, as sealed bytes. */

import type { ByteReader, ByteWriter } from '../codec/bytes.ts';
import { protocolErrorIn } from '../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from '../codec/checksummed-bytes.ts';
import { readJson, writeJson } from '../codec/membership-bytes.ts';
import type { NodeId } from '../core/ids.ts';
import type { Founding, Introduction } from '../ports/network.ts';

/** The length of a text. */
const TEXT_BYTES_MIN = 4;

/** An id and a text. */
const MEMBER_BYTES_MIN = 8 + TEXT_BYTES_MIN;

export function encodeIntroduction(introduction: Introduction): Uint8Array {
  const { nodeId, instanceId, clusterId, clusterName, startId, members, addresses, founding } = introduction;
  const writer = beginChecksummed('introduction');
  writer.nodeId(nodeId);
  writer.string(instanceId);
  writer.optional(clusterId, (id) => writer.string(id));
  writer.string(clusterName);
  writer.string(startId);
  writer.u32(members.size);
  for (const [id, store] of members) {
    writer.nodeId(id);
    writer.string(store);
  }
  writeTexts(writer, addresses);
  writer.optional(founding, (value) => writeFounding(writer, value));
  writer.u32(introduction.versions.min);
  writer.u32(introduction.versions.max);
  return finishChecksummed(writer);
}

/** @throws ProtocolError for anything but whole, undamaged bytes */
export function decodeIntroduction(bytes: Uint8Array): Introduction {
  const reader = openChecksummed('introduction', bytes, protocolErrorIn('introduction'));
  const introduction = {
    nodeId: reader.nodeId(),
    instanceId: reader.string(),
    clusterId: reader.optional(() => reader.string()),
    clusterName: reader.string(),
    startId: reader.string(),
    members: readMembers(reader),
    addresses: readTexts(reader),
    founding: reader.optional(() => readFounding(reader)),
    versions: { min: reader.u32(), max: reader.u32() },
  };
  reader.end();
  return introduction;
}

function readMembers(reader: ByteReader): ReadonlyMap<NodeId, string> {
  const members = new Map<NodeId, string>();
  const count = reader.count(MEMBER_BYTES_MIN);
  for (let i = 0; i < count; i += 1) {
    const id = reader.nodeId();
    if (members.has(id)) {
      throw reader.problem(`node ${id} twice`);
    }
    members.set(id, reader.string());
  }
  return members;
}

function writeFounding(writer: ByteWriter, { peers, unreached, metadata }: Founding): void {
  writeTexts(writer, peers);
  writeTexts(writer, unreached);
  writeJson(writer, metadata);
}

function readFounding(reader: ByteReader): Founding {
  return { peers: readTexts(reader), unreached: readTexts(reader), metadata: readJson(reader) };
}

function writeTexts(writer: ByteWriter, texts: readonly string[]): void {
  writer.u32(texts.length);
  for (const text of texts) {
    writer.string(text);
  }
}

function readTexts(reader: ByteReader): readonly string[] {
  return Array.from({ length: reader.count(TEXT_BYTES_MIN) }, () => reader.string());
}
