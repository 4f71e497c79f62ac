/** `etcdserverpb.Cluster`: lists and changes the members. */

import { ConsensusError } from 'zlayer-consensus';
import { AnnouncedMembers } from '../member/announced-members.ts';
import type { Member } from '../member/member.ts';
import { findMember, membersOf } from '../member/member-list.ts';
import type { Service } from './grpc-server.ts';
import { unary } from './methods.ts';
import { StatusError, status } from './status.ts';

interface MemberChangeMessage {
  readonly ID: bigint;
}

interface MemberAddMessage {
  readonly peerURLs: readonly string[];
  readonly isLearner: boolean;
}

export function clusterService(member: Member): Service {
  const { node } = member;
  const announced = new AnnouncedMembers(member);
  const list = () => ({ header: member.header(), members: [...membersOf(member.metrics()), ...announced.list()] });
  return {
    MemberRemove: unary(async ({ ID }: MemberChangeMessage) => {
      if (!announced.delete(ID)) {
        await node.removeMember(Number(findMember(member.metrics(), ID).ID));
      }
      return list();
    }),
    MemberAdd: unary(({ peerURLs, isLearner }: MemberAddMessage) => {
      const added = announced.add(peerURLs, isLearner);
      return { ...list(), member: added };
    }),
    MemberUpdate: unary(({ ID, peerURLs }: MemberChangeMessage & Pick<MemberAddMessage, 'peerURLs'>) => {
      const before = findMember(member.metrics(), ID);
      if (!peerURLs.every((url) => before.peerURLs.includes(url))) {
        const hint = 'restart the member with its new URL in --initial-cluster, and it notifies the others';
        throw new StatusError(status.UNIMPLEMENTED, `MemberUpdate is not supported; ${hint}`);
      }
      return list();
    }),
    MemberPromote: unary(async ({ ID }: MemberChangeMessage) => {
      if (announced.has(ID)) {
        throw notInSync();
      }
      const { ID: id, peerURLs, isLearner } = findMember(member.metrics(), ID);
      if (!isLearner) {
        throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: can only promote a learner member');
      }
      await node.addVoter(Number(id), new URL(peerURLs[0] ?? '').host).catch((error: unknown) => {
        const isLate = ConsensusError.is(error) && (error.code === 'UNREACHABLE' || error.code === 'TIMEOUT');
        throw isLate && node.leaderId() !== null ? notInSync() : error;
      });
      return list();
    }),
    MemberList: unary(async ({ linearizable }: { readonly linearizable: boolean }) => {
      if (linearizable) {
        await member.read('linearizable', () => null);
      }
      return list();
    }),
  };
}

function notInSync(): StatusError {
  return new StatusError(
    status.FAILED_PRECONDITION,
    'etcdserver: can only promote a learner member which is in sync with leader',
  );
}
