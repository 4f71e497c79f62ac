/** `etcdserverpb.Cluster`: who belongs to the cluster. */

import { ConsensusError } from 'zlayer-consensus';
import { ExpectedMembers } from '../member/expected-members.ts';
import type { Member } from '../member/member.ts';
import { findMember, membersOf } from '../member/member-list.ts';
import type { Service } from './grpc-server.ts';
import { unary } from './methods.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

interface MemberChangeMessage {
  readonly ID: bigint;
}

interface MemberAddMessage {
  readonly peerURLs: readonly string[];
  readonly isLearner: boolean;
}

export function clusterService(member: Member): Service {
  const { node } = member;
  const expected = new ExpectedMembers(member);
  const list = () => ({ header: member.header(), members: [...membersOf(member.metrics()), ...expected.list()] });
  return {
    MemberRemove: unary(async ({ ID }: MemberChangeMessage) => {
      if (!expected.delete(ID)) {
        await node.removeMember(Number(findMember(member.metrics(), ID).ID));
      }
      return list();
    }),
    MemberAdd: unary(({ peerURLs, isLearner }: MemberAddMessage) => {
      const added = expected.add(peerURLs, isLearner);
      return { ...list(), member: added };
    }),
    MemberUpdate: unary(({ ID, peerURLs }: MemberChangeMessage & Pick<MemberAddMessage, 'peerURLs'>) => {
      const before = findMember(member.metrics(), ID);
      if (!peerURLs.every((url) => before.peerURLs.includes(url))) {
        const cure = 'start it with its new URL in --initial-cluster, and it tells the others';
        throw new StatusError(status.UNIMPLEMENTED, `a member tells its address by itself: ${cure}`);
      }
      return list();
    }),
    MemberPromote: unary(async ({ ID }: MemberChangeMessage) => {
      if (expected.has(ID)) {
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
