/**
 * Builds etcd's member list from the Raft membership and the replicated member records.
 *
 * `MemberAdd` has to return an ID before the new member runs, but the Raft node ID is not known at that time: it
 * derives from the member's name, and Raft adds only running nodes. `MemberAdd` therefore stores a record with a new
 * ID. When a node joins at the record's peer URL, the record is linked to the instance ID of that node's data
 * directory. A member without a record, such as an initial member, is listed under its node ID.
 */

import type { BasicNode, JsonValue, RaftMetrics } from 'zlayer-consensus';
import { StatusError, status } from '../grpc/status.ts';
import type { MemberMessage } from '../wire/messages.ts';

/** The attributes that a member publishes when it joins. They are stored in the membership. */
export interface MemberMetadata {
  readonly name: string;
  readonly clientUrls: readonly string[];
  /** The scheme of the peer URL: `http` or `https`. */
  readonly peerScheme: string;
}

/** The data that `MemberAdd` and `MemberUpdate` have stored about a member. */
export interface MemberRecord {
  readonly id: bigint;
  readonly peerUrls: readonly string[];
  /** True if the member was added as a voter, so that it is promoted without `MemberPromote`. */
  readonly shouldVote: boolean;
  /**
   * The instance ID of the member's data directory, and the address that the member had when it joined or at the last
   * `MemberUpdate`. `null` until the member has joined.
   */
  readonly joined: Pick<BasicNode, 'instanceId' | 'addr'> | null;
}

export interface ListedMember extends MemberMessage {
  /** The member's Raft node; `null` if it has not started yet. */
  readonly node: (BasicNode & { readonly id: number }) | null;
  readonly record: MemberRecord | null;
}

export function metadataOf({ name, clientUrls, peerScheme }: MemberMetadata): JsonValue {
  return { name, clientUrls: [...clientUrls], peerScheme };
}

/**
 * Returns the members of the committed Raft membership, and the members that were added but have not started, ordered
 * by ID. Records of removed members are omitted.
 */
export function membersOf(
  { committedMembership }: Pick<RaftMetrics, 'committedMembership'>,
  records: readonly MemberRecord[],
): readonly ListedMember[] {
  const { configs, nodes } = committedMembership.membership;
  const voters = new Set(configs.flat());
  const started = [...nodes].map(([id, node]): ListedMember => {
    // Safe: metadata is written only by `metadataOf`. A member that was added through the library has none.
    const { name = '', clientUrls = [], peerScheme = 'http' } = (node.metadata ?? {}) as Partial<MemberMetadata>;
    const record = recordOf(node, records);
    // Use the record's URLs only if they are current. A member can move without `MemberUpdate`, by restarting
    // elsewhere.
    const isCurrent = record !== null && (record.joined?.addr === node.addr || hasAddress(record.peerUrls, node.addr));
    return {
      ID: record?.id ?? BigInt(id),
      name,
      peerURLs: isCurrent ? record.peerUrls : [`${peerScheme}://${node.addr}`],
      clientURLs: clientUrls,
      isLearner: !voters.has(id),
      node: { ...node, id },
      record,
    };
  });
  const unstarted = records
    .filter((record) => record.joined === null && !started.some((member) => member.record === record))
    .map(unstartedMember);
  return [...started, ...unstarted].sort((left, right) => (left.ID < right.ID ? -1 : 1));
}

export function unstartedMember(record: MemberRecord): ListedMember {
  const { id: ID, peerUrls: peerURLs, shouldVote } = record;
  return { ID, name: '', peerURLs, clientURLs: [], isLearner: !shouldVote, node: null, record };
}

/** Returns the records of the listed members, with `joined` filled in for each member that has joined. */
export function recordsOf(members: readonly ListedMember[]): readonly MemberRecord[] {
  return members.flatMap(({ record, node }) => {
    const joined = node && { instanceId: node.instanceId, addr: node.addr };
    return record === null ? [] : [{ ...record, joined: record.joined ?? joined }];
  });
}

/** @throws StatusError if there is no such member */
export function findMember(members: readonly ListedMember[], id: bigint): ListedMember {
  const found = members.find(({ ID }) => ID === id);
  if (found === undefined) {
    throw new StatusError(status.NOT_FOUND, 'etcdserver: member not found');
  }
  return found;
}

/** Returns the ID under which a Raft node is listed. */
export function listedIdOf(members: readonly ListedMember[], nodeId: number): bigint {
  return members.find(({ node }) => node?.id === nodeId)?.ID ?? BigInt(nodeId);
}

/** True if one of the URLs has this `host:port`. */
export function hasAddress(urls: readonly string[], address: string): boolean {
  return urls.some((url) => new URL(url).host === address);
}

function recordOf({ instanceId, addr }: BasicNode, records: readonly MemberRecord[]): MemberRecord | null {
  return (
    records.find(({ joined }) => joined?.instanceId === instanceId) ??
    records.find(({ joined, peerUrls }) => joined === null && hasAddress(peerUrls, addr)) ??
    null
  );
}
