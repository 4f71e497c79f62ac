/** Bugs in the leases, locks and access checks of the coordination package. */
import type { TestMutant } from '../mutant.ts';

export const COORDINATION_MUTANTS: readonly TestMutant[] = [
  {
    name: 'lease-ttl-not-restarted',
    bug: 'A new leader does not restart the TTLs, and revokes leases that its predecessor renewed.',
    origin: 'etcd refreshes all leases when a member becomes the leader',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease-clock.ts',
        search: 'Math.max(tracked.startedAtMs, this.#leaderSinceMs) + (leftMs ?? tracked.ttlMs)',
        replace: 'tracked.startedAtMs + tracked.ttlMs',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
  {
    name: 'lease-renewed-while-revoked',
    bug: 'A leader confirms the renewal of a lease whose revocation it has already proposed.',
    origin: 'the hazard of renewals that bypass the log',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease-clock.ts',
        search: 'tracked === undefined || tracked.revokingTerm === term',
        replace: 'tracked === undefined',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
  {
    name: 'lease-counted-from-response',
    bug: 'A holder counts the TTL from the response to a renewal, and keeps a lock that has expired.',
    origin: 'Burrows, OSDI 2006, §2.8: a client must allow for the time that the reply was in flight',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease.ts',
        search: '(isRenewed) {\n      this.#extend(requestedAtMs);',
        replace: '(isRenewed) {\n      this.#extend(this.#deps.clock.nowMs());',
      },
    ],
    test: 'packages/coordination/test/lease/leases.test.ts',
  },
  {
    name: 'failure-branch-not-authorized',
    bug: 'The access check skips the failure branch of a transaction.',
    origin: 'the prefix hook of release 0.2.0, which saw only the outer request',
    patches: [
      {
        file: 'packages/coordination/src/core/request-access.ts',
        search: '[...request.success, ...request.failure]',
        replace: 'request.success',
      },
    ],
    test: 'packages/coordination/test/client/authorize-keys.slow.test.ts',
    titles: 'every call',
  },
  {
    name: 'lease-authorized-without-its-keys',
    bug: "A client may revoke a lease that has another client's keys.",
    origin: 'etcd checks the keys of a lease in LeaseRevoke',
    patches: [
      {
        file: 'packages/coordination/src/client/authorize-keys.ts',
        search: 'isNew ? [] : rangesOfLease(state, lease)',
        replace: 'rangesOfLease(state, lease).slice(0, 0)',
      },
    ],
    test: 'packages/coordination/test/client/authorize-keys.slow.test.ts',
    titles: 'cannot use a lease',
  },
  {
    name: 'refused-caller-enters-queue',
    bug: 'A caller that does not wait enters the queue, and makes later callers fail.',
    origin: 'release 0.2.0',
    patches: [
      {
        file: 'packages/coordination/src/client/lock.ts',
        search: 'waitMs === 0 ? await',
        replace: 'waitMs === -1 ? await',
      },
    ],
    test: 'packages/coordination/test/client/shared-node.test.ts',
    titles: 'queues none',
  },
  {
    name: 'renewal-keeps-checkpoint',
    bug: 'A renewal without a log entry leaves a checkpoint in place, so the next leader ends the lease early.',
    origin: 'etcd clears a checkpoint through the log before it renews',
    patches: [
      {
        file: 'packages/coordination/src/lease/lease-clock.ts',
        search: 'leases.some((lease) => hasCheckpoint(this.#find(lease)))',
        replace: 'false',
      },
    ],
    test: 'packages/coordination/test/lease/checkpoints.test.ts',
    titles: 'whole TTL',
  },
  {
    name: 'client-request-unchecked',
    bug: "A node proposes a client's request without checking its limits.",
    origin: 'release 0.3.0',
    patches: [
      {
        file: 'packages/coordination/src/client/serve-clients.ts',
        search: 'async (request) => checked(request, state)',
        replace: 'async (request) => request',
      },
    ],
    test: 'packages/coordination/test/client/limits.slow.test.ts',
    titles: 'refuses oversized',
  },
  {
    name: 'results-unbounded',
    bug: 'Every node builds all results of a transaction, whatever their size.',
    origin: 'release 0.3.0',
    patches: [
      {
        file: 'packages/coordination/src/state-machine/coordination-state-machine.ts',
        search: 'new ResultBudget(RESULT_BYTES_MAX)',
        replace: 'new ResultBudget(Number.POSITIVE_INFINITY)',
      },
    ],
    test: 'packages/coordination/test/client/limits.slow.test.ts',
    titles: 'results are too large',
  },
];
