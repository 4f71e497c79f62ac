/** `etcdserverpb.Lease`: grants, renews and revokes leases. */

import type { Service } from '../grpc/grpc-server.ts';
import { rejection } from '../grpc/status.ts';
import { scanLeasedKeys, scanLeases } from '../member/kv/scan-keys.ts';
import type { Member } from '../member/member.ts';
import { randomId } from '../system/timers.ts';
import type { LeaseGrantMessage, LeaseMessage, LeaseTimeToLiveMessage } from '../wire/messages.ts';
import { type BidiCall, bidiStream, cancellable, type Listener, unary } from './methods.ts';

export function leaseService(member: Member): Service {
  return {
    LeaseGrant: unary(async ({ TTL, ID }: LeaseGrantMessage, caller) => {
      const lease = ID === 0n ? randomId() : ID;
      const wantedMs = Math.max(Number(TTL) * 1000, member.times.leaseMsMin);
      const ttlMs = Math.min(wantedMs, Number.MAX_SAFE_INTEGER);
      const { revision } = await member.change({ type: 'grant', lease, ttlMs }, caller);
      return { header: member.header(revision), ID: lease, TTL: ttlMs / 1000 };
    }),
    LeaseRevoke: cancellable(async ({ ID }: LeaseMessage, caller) => {
      if (ID === 0n) {
        throw rejection('LEASE_NOT_FOUND', 'lease ID 0 is invalid');
      }
      const { revision } = await member.change({ type: 'revoke', lease: ID }, caller);
      return { header: member.header(revision) };
    }),
    LeaseKeepAlive: bidiStream(member, (call) => keepAlive(member, call)),
    LeaseTimeToLive: unary(async ({ ID, keys }: LeaseTimeToLiveMessage, caller) => {
      const lease = await member.read('linearizable', (state) => state.lease(ID));
      const leased: Uint8Array[] = [];
      const pages = keys ? scanLeasedKeys(member.state, ID) : [];
      for await (const page of pages) {
        // Authorize the keys of each page now. The guard checks the lease's keys again before the response, but it
        // would find none if the lease has been revoked by then.
        caller.authorize?.({ ID, keys, found: page });
        leased.push(...page);
      }
      const leftMs = await member.keys.leaseLeftMs(ID, { timeoutMs: member.times.requestMs });
      const times =
        lease === undefined || leftMs === null
          ? { TTL: -1 }
          : { TTL: Math.floor(leftMs / 1000), grantedTTL: lease.ttlMs / 1000 };
      return { header: member.header(), ID, ...times, keys: leased };
    }),
    LeaseLeases: unary(async (_message, caller) => {
      await member.read('linearizable', () => null);
      const leases: LeaseMessage[] = [];
      for await (const page of scanLeases(member.state)) {
        const part = page.map(({ lease }) => ({ ID: lease }));
        caller.authorize?.({ leases: part });
        leases.push(...part);
      }
      return { header: member.header(), leases };
    }),
  };
}

/**
 * Renews a lease on the leader's clock, without a log entry. Returns the TTL in milliseconds, or 0 if the lease is
 * gone.
 */
async function renewLease(member: Member, id: bigint): Promise<number> {
  const isRenewed = await member.keys.renewLease(id, member.times.requestMs);
  if (!isRenewed) {
    return 0;
  }
  // If this member does not know the lease, it may not have applied the grant yet, so catch up and look again. A TTL of
  // 0 would make the client give up its lease.
  const lease = member.state.lease(id) ?? (await member.read('linearizable', (state) => state.lease(id)));
  return lease?.ttlMs ?? 0;
}

function keepAlive(member: Member, call: BidiCall): Listener<LeaseMessage> {
  const renew = async (ID: bigint): Promise<void> => {
    // Read the header first, so that a revocation right after the renewal has a later revision.
    const header = member.header();
    const ttlMs = await renewLease(member, ID);
    await call.send({ header, ID, TTL: ttlMs / 1000 });
  };
  const inFlight = new Set<Promise<void>>();
  return {
    onMessage: ({ ID }) => {
      const renewal = renew(ID)
        .catch(call.fail)
        .finally(() => inFlight.delete(renewal));
      inFlight.add(renewal);
    },
    finish: () => Promise.all(inFlight),
    onEnd: () => undefined,
  };
}
