/** Presents the Raft membership as etcd's member list. */

import type { BasicNode, JsonValue, RaftMetrics } from 'zlayer-consensus';
import { StatusError, status } from '../rpc/status.ts';
import type { MemberMessage } from '../wire/messages.ts';
import { memberIdOf } from './member-id.ts';

/** The attributes that a member publishes when it joins. They are stored in the membership. */
export interface MemberMetadata {
  readonly name: string;
  readonly clientUrls: readonly string[];
  /** The scheme of the peer URL: `http` or `https`. */
  readonly peerScheme: string;
}

export function metadataOf({ name, clientUrls, peerScheme }: MemberMetadata): JsonValue {
  return { name, clientUrls: [...clientUrls], peerScheme };
}

/** Returns the committed members, ordered by ID. */
export function membersOf({ committedMembership }: RaftMetrics): readonly MemberMessage[] {
  const { configs, nodes } = committedMembership.membership;
  const voters = new Set(configs.flat());
  return [...nodes]
    .sort(([left], [right]) => left - right)
    .map(([id, node]) => ({ ID: BigInt(id), isLearner: !voters.has(id), ...describe(node) }));
}

/** Returns the provisional ID that `MemberAdd` reports, before the member's name is known. */
export function announcedIdOf([url = '']: readonly string[]): bigint {
  return BigInt(memberIdOf(new URL(url).host));
}

/** Finds a member by its ID or its provisional ID. @throws StatusError if there is no such member */
export function findMember(metrics: RaftMetrics, id: bigint): MemberMessage {
  const found = membersOf(metrics).find((member) => member.ID === id || announcedIdOf(member.peerURLs) === id);
  if (found === undefined) {
    throw new StatusError(status.NOT_FOUND, 'etcdserver: member not found');
  }
  return found;
}

function describe({ addr, metadata }: BasicNode): Pick<MemberMessage, 'name' | 'peerURLs' | 'clientURLs'> {
  // Safe: metadata is written only by `metadataOf`. A member that was added through the library has none.
  const { name = '', clientUrls = [], peerScheme = 'http' } = (metadata ?? {}) as Partial<MemberMetadata>;
  return { name, peerURLs: [`${peerScheme}://${addr}`], clientURLs: clientUrls };
}
