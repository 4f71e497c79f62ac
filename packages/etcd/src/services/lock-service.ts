/** `v3lockpb.Lock` and `v3electionpb.Election`. */

import type { Service } from '../grpc/grpc-server.ts';
import { StatusError, status } from '../grpc/status.ts';
import { revisionOf } from '../member/kv/convert.ts';
import type { Member } from '../member/member.ts';
import { changeIfOwned, LockQueue } from './lock-queue.ts';
import { cancellable, stream, unary } from './methods.ts';

interface NameMessage {
  readonly name: Uint8Array;
}

interface LockMessage extends NameMessage {
  readonly lease: bigint;
}

interface LeaderKeyMessage extends LockMessage {
  readonly key: Uint8Array;
  readonly rev: bigint;
}

interface LeaderMessage {
  readonly leader: LeaderKeyMessage | null;
}

interface ValueMessage {
  readonly value: Uint8Array;
}

const NOTHING = new Uint8Array(0);

export function lockService(member: Member): Service {
  return {
    Lock: cancellable(async ({ name, lease }: LockMessage, caller) => {
      const { key } = await new LockQueue(member, name).acquire(lease, NOTHING, caller);
      return { header: member.header(), key };
    }),
    Unlock: cancellable(async ({ key }: { readonly key: Uint8Array }, caller) => {
      const { revision } = await member.change({ type: 'delete', key }, caller);
      return { header: member.header(revision) };
    }),
  };
}

export function electionService(member: Member): Service {
  return {
    Campaign: cancellable(async ({ name, lease, value }: LockMessage & ValueMessage, caller) => {
      const won = await new LockQueue(member, name).acquire(lease, value, caller);
      const leader = { name, key: won.key, rev: won.createRevision, lease: won.lease };
      return { header: member.header(won.revision), leader };
    }),
    Proclaim: cancellable(async ({ leader, value }: LeaderMessage & ValueMessage, caller) => {
      const { key, lease, rev } = requireLeader(leader);
      const put = { type: 'put', key, value, lease } as const;
      const { succeeded, revision } = await changeIfOwned(
        member,
        { key, createRevision: revisionOf(rev) },
        put,
        caller,
      );
      if (!succeeded) {
        throw new StatusError(status.UNKNOWN, 'election: not leader');
      }
      return { header: member.header(revision) };
    }),
    Leader: unary(async ({ name }: NameMessage) => {
      const kv = await new LockQueue(member, name).first();
      if (kv === undefined) {
        throw new StatusError(status.UNKNOWN, 'election: no leader');
      }
      return { header: member.header(), kv };
    }),
    Observe: stream(async function* ({ name }: NameMessage, signal) {
      for await (const kv of new LockQueue(member, name).leaders(signal)) {
        yield { header: member.header(), kv };
      }
    }),
    Resign: cancellable(async ({ leader }: LeaderMessage, caller) => {
      const { key, rev } = requireLeader(leader);
      const { revision } = await changeIfOwned(
        member,
        { key, createRevision: revisionOf(rev) },
        { type: 'delete', key },
        caller,
      );
      return { header: member.header(revision) };
    }),
  };
}

function requireLeader(leader: LeaderKeyMessage | null): LeaderKeyMessage {
  if (leader === null) {
    throw new StatusError(status.UNKNOWN, '"leader" field must be provided');
  }
  return leader;
}
