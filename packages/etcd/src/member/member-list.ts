/** The members of a cluster, as etcd lists them. */

import type { BasicNode, JsonValue, RaftMetrics } from 'zlayer-consensus';
import { StatusError } from '../rpc/status.ts';
import { status } from '../rpc/status-codes.ts';
import type { MemberMessage } from '../wire/messages.ts';
import { memberIdOf } from './member-id.ts';

/** What a member tells of itself when it joins, kept with the membership. */
export interface MemberMetadata {
  readonly name: string;
  readonly clientUrls: readonly string[];
  /** `http` or `https`, for its peers. */
  readonly peerScheme: string;
}

export function metadataOf({ name, clientUrls, peerScheme }: MemberMetadata): JsonValue {
  return { name, clientUrls: [...clientUrls], peerScheme };
}

/** In the order of their ids. */
export function membersOf({ committedMembership }: RaftMetrics): readonly MemberMessage[] {
  const { configs, nodes } = committedMembership.membership;
  const voters = new Set(configs.flat());
  return [...nodes]
    .sort(([left], [right]) => left - right)
    .map(([id, node]) => ({ ID: BigInt(id), isLearner: !voters.has(id), ...describe(node) }));
}

/** The id that a member is announced with, before anybody knows its name. */
export function announcedIdOf([url = '']: readonly string[]): bigint {
  return BigInt(memberIdOf(new URL(url).host));
}

/** Also by the id that it was announced with. @throws StatusError when there is no such member */
export function findMember(metrics: RaftMetrics, id: bigint): MemberMessage {
  const found = membersOf(metrics).find((member) => member.ID === id || announcedIdOf(member.peerURLs) === id);
  if (found === undefined) {
    throw new StatusError(status.NOT_FOUND, 'etcdserver: member not found');
  }
  return found;
}

function describe({ addr, metadata }: BasicNode): Pick<MemberMessage, 'name' | 'peerURLs' | 'clientURLs'> {
  // A cast: only this package forms clusters of this state, with `metadataOf`; a member that was added by hand has none.
  const { name = '', clientUrls = [], peerScheme = 'http' } = (metadata ?? {}) as Partial<MemberMetadata>;
  return { name, peerURLs: [`${peerScheme}://${addr}`], clientURLs: clientUrls };
}
