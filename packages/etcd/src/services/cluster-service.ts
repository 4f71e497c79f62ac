/** `etcdserverpb.Cluster`: lists and changes the members. */

import type { Service } from '../grpc/grpc-server.ts';
import type { Member } from '../member/member.ts';
import {
  addMember,
  checkHealthy,
  checkRemovable,
  promoteMember,
  removeMember,
  updateMember,
} from '../member/member-changes.ts';
import { supersedingNodeOf } from '../member/superseding-member.ts';
import type { MemberMessage } from '../wire/messages.ts';
import { unary } from './methods.ts';

export function clusterService(member: Member, isStrict: boolean): Service {
  const list = () => ({ header: member.header(), members: member.members() });
  return {
    MemberAdd: unary(async ({ peerURLs, isLearner }: Pick<MemberMessage, 'peerURLs' | 'isLearner'>) => {
      if (isStrict) {
        checkHealthy(member);
      }
      const added = await addMember(member, peerURLs, isLearner);
      return { ...list(), member: added };
    }),
    MemberRemove: unary(async ({ ID }: Pick<MemberMessage, 'ID'>) => {
      if (isStrict) {
        await checkRemovable(member, ID);
      }
      const superseding = supersedingNodeOf(member, ID);
      await (superseding === null ? removeMember(member, ID) : member.node.removeMember(superseding));
      // Filter the list, because a member that has removed itself may never receive the log entry of its removal.
      return { header: member.header(), members: member.members().filter((each) => each.ID !== ID) };
    }),
    MemberUpdate: unary(async ({ ID, peerURLs }: Pick<MemberMessage, 'ID' | 'peerURLs'>) => {
      await updateMember(member, ID, peerURLs);
      return list();
    }),
    MemberPromote: unary(async ({ ID }: Pick<MemberMessage, 'ID'>) => {
      await promoteMember(member, ID);
      return list();
    }),
    MemberList: unary(({ linearizable }: { readonly linearizable: boolean }) =>
      linearizable ? member.read('linearizable', list) : list(),
    ),
  };
}
