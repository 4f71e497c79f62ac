/** `v3lockpb.Lock` and `v3electionpb.Election`. */
import { revisionOf } from '../kv/to-request.ts';
import type { Member } from '../member/member.ts';
import { Contest, change } from './contest.ts';
import type { Service } from './grpc-server.ts';
import { stream, unary, waiting } from './methods.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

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
    Lock: waiting(async ({ name, lease }: LockMessage, signal) => {
      const { key } = await new Contest(member, name).win(lease, NOTHING, signal);
      return { header: member.header(), key };
    }),
    Unlock: waiting(async ({ key }: { readonly key: Uint8Array }, signal) => {
      const { revision } = await member.change({ type: 'delete', key }, signal);
      return { header: member.header(revision) };
    }),
  };
}

export function electionService(member: Member): Service {
  return {
    Campaign: waiting(async ({ name, lease, value }: LockMessage & ValueMessage, signal) => {
      const won = await new Contest(member, name).win(lease, value, signal);
      const leader = { name, key: won.key, rev: won.createRevision, lease: won.lease };
      return { header: member.header(won.revision), leader };
    }),
    Proclaim: waiting(async ({ leader, value }: LeaderMessage & ValueMessage, signal) => {
      const { key, lease, rev } = given(leader);
      const put = { type: 'put', key, value, lease } as const;
      const { succeeded, revision } = await change(member, { key, createRevision: revisionOf(rev) }, put, signal);
      if (!succeeded) {
        throw new StatusError(status.UNKNOWN, 'election: not leader');
      }
      return { header: member.header(revision) };
    }),
    Leader: unary(async ({ name }: NameMessage) => {
      const kv = await new Contest(member, name).first();
      if (kv === undefined) {
        throw new StatusError(status.UNKNOWN, 'election: no leader');
      }
      return { header: member.header(), kv };
    }),
    Observe: stream(async function* ({ name }: NameMessage, signal) {
      for await (const kv of new Contest(member, name).leaders(signal)) {
        yield { header: member.header(), kv };
      }
    }),
    Resign: waiting(async ({ leader }: LeaderMessage, signal) => {
      const { key, rev } = given(leader);
      const { revision } = await change(
        member,
        { key, createRevision: revisionOf(rev) },
        { type: 'delete', key },
        signal,
      );
      return { header: member.header(revision) };
    }),
  };
}

function given(leader: LeaderKeyMessage | null): LeaderKeyMessage {
  if (leader === null) {
    throw new StatusError(status.UNKNOWN, '"leader" field must be provided');
  }
  return leader;
}
