/** `etcdserverpb.Lease`: keys that end with their holder. */

import type { Member } from '../member/member.ts';
import { randomId } from '../system/timers.ts';
import type { LeaseGrantMessage, LeaseMessage, LeaseTimeToLiveMessage } from '../wire/messages.ts';
import type { Service } from './grpc-server.ts';
import type { Dialogue, Listener } from './methods.ts';
import { dialogue, unary } from './methods.ts';
import { refusal } from './status.ts';

export function leaseService(member: Member): Service {
  return {
    LeaseGrant: unary(async ({ TTL, ID }: LeaseGrantMessage) => {
      const lease = ID === 0n ? randomId() : ID;
      const ttlMs = Math.max(Number(TTL) * 1000, member.times.leaseMsMin);
      const { revision } = await member.change({ type: 'grant', lease, ttlMs });
      return { header: member.header(revision), ID: lease, TTL: ttlMs / 1000 };
    }),
    LeaseRevoke: unary(async ({ ID }: LeaseMessage) => {
      if (ID === 0n) {
        throw refusal('LEASE_NOT_FOUND', 'no lease has the id 0');
      }
      const { revision } = await member.change({ type: 'revoke', lease: ID });
      return { header: member.header(revision) };
    }),
    LeaseKeepAlive: dialogue(member, (call) => keepAlive(member, call)),
    LeaseTimeToLive: unary(async ({ ID, keys }: LeaseTimeToLiveMessage) => {
      const { lease, leased } = await member.read('linearizable', (state) => ({
        lease: state.lease(ID),
        leased: keys ? state.leasedKeys(ID) : [],
      }));
      const times =
        lease === undefined
          ? { TTL: -1 }
          : { TTL: Math.floor((member.keys.leaseLeftMs(ID) ?? 0) / 1000), grantedTTL: lease.ttlMs / 1000 };
      return { header: member.header(), ID, ...times, keys: leased };
    }),
    LeaseLeases: unary(async () => {
      const leases = await member.read('linearizable', (state) => state.leases());
      return { header: member.header(), leases: leases.map(({ lease }) => ({ ID: lease })) };
    }),
  };
}

/** Each renewal is an entry, so that all members know how long a lease has left. */
function keepAlive(member: Member, call: Dialogue): Listener<LeaseMessage> {
  const renew = async (ID: bigint): Promise<void> => {
    // Made before: a lease that ends right after its renewal ends in a later revision.
    const header = member.header();
    const { renewed } = await member.change({ type: 'renew', leases: [ID] });
    const ttlMs = renewed.length === 0 ? 0 : (member.state.lease(ID)?.ttlMs ?? 0);
    await call.send({ header, ID, TTL: ttlMs / 1000 });
  };
  const underWay = new Set<Promise<void>>();
  return {
    onMessage: ({ ID }) => {
      const renewal = renew(ID)
        .catch(call.fail)
        .finally(() => underWay.delete(renewal));
      underWay.add(renewal);
    },
    finish: () => Promise.all(underWay),
    onEnd: () => undefined,
  };
}
