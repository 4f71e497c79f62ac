/** The workloads that run in each simulated process. */

import assert from 'node:assert/strict';
import { ConsensusError } from 'zlayer-consensus';
import type { Operation, Request } from '../../../packages/coordination/src/core/requests.ts';
import { CoordinationError, RevisionCompactedError } from '../../../packages/coordination/src/errors.ts';
import type { ExpectedChanges } from '../../../packages/coordination/test/support/expected-changes.ts';
import { randomRange, randomRequest } from '../../../packages/coordination/test/support/random-requests.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import type { Random } from '../../../test/support/random.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { GUARDED, type Holders, LOCK, NO_WAIT, PERMITS, SEMAPHORE } from './holders.ts';
import type { Incarnation, MemberSituation } from './member.ts';
import type { Oracle } from './oracle.ts';

const TIMEOUT = { timeoutMs: 2000 };

const SITUATION_OF_CODE: ReadonlyMap<string, MemberSituation> = new Map([
  ['LEASE_ENDED', 'lock or lease lost by a running process'],
  ['LOCK_HELD', 'wait for a permit refused'],
  ['CONDITION_FAILED', 'conditional put rejected'],
]);

/** Repeats a call forever, ignoring the errors that faults are expected to cause. */
async function repeat(
  { process, situations }: Pick<Incarnation, 'process' | 'situations'>,
  pauseMs: () => number,
  call: () => Promise<unknown>,
): Promise<never> {
  for (;;) {
    try {
      await call();
    } catch (error) {
      const isExpected =
        ConsensusError.is(error) || (error instanceof CoordinationError && error.code.startsWith('LEASE_'));
      if (!isExpected) {
        throw error;
      }
      const situation = SITUATION_OF_CODE.get(error.code);
      if (situation !== undefined) {
        situations.count(situation);
      }
    }
    await pause(process, pauseMs());
  }
}

async function pause(process: SimProcess, ms: number): Promise<void> {
  await new Promise<void>((resolve) => process.setTimer(ms, resolve));
}

/** Proposes random requests. */
export async function request(
  { process, keys, situations }: Incarnation,
  random: Random,
  oracle: Oracle,
): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(100),
    async () => {
      const { knownRevision, store } = oracle;
      oracle.checkResponse(
        await storeNodeOf(keys).propose(harmlessRequest(random, store.revision), TIMEOUT),
        knownRevision,
      );
    },
  );
}

export async function read(
  { process, state, keys, situations }: Incarnation,
  random: Random,
  oracle: Oracle,
): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(200),
    async () => {
      const { knownRevision, store } = oracle;
      const range = { ...randomRange(random, store.revision), revision: 0 };
      oracle.read(range, await storeNodeOf(keys).read(() => state.range(range), TIMEOUT), knownRevision);
    },
  );
}

/** Resumes where the watch of the previous process stopped. */
export async function watch(
  { process, state, situations }: Incarnation,
  random: Random,
  expected: ExpectedChanges,
): Promise<never> {
  for (;;) {
    try {
      for await (const shown of state.watch({ ...expected.request, fromRevision: expected.nextRevision })) {
        expected.check(shown);
        if (random.once(50)) {
          await pause(process, random.below(5000));
        }
      }
    } catch (error) {
      if (!(error instanceof RevisionCompactedError)) {
        throw error;
      }
      situations.count('watch interrupted by a compaction');
      expected.skip(error);
    }
  }
}

export async function lock(
  { process, keys, situations }: Incarnation,
  random: Random,
  holders: Holders,
): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(500),
    async () => {
      await keys.lock(LOCK, { ttlMs: 1500 + random.below(2000) }, async (held) => {
        holders.lockAcquired(process, held);
        await pause(process, random.below(1000));
        // The holder may have lost the lock by now without knowing.
        await keys.put(GUARDED, `${held.token}`, { ...TIMEOUT, lock: held });
      });
    },
  );
}

/** Holds a permit of the semaphore, and sometimes limits the wait for it. */
export async function permit(
  { process, keys, situations }: Incarnation,
  random: Random,
  oracle: Oracle,
  holders: Holders,
): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(1000),
    async () => {
      const waitMs = random.once(2) ? random.below(3) * 400 : null;
      const limit = waitMs !== null && { waitMs, value: waitMs === 0 ? NO_WAIT : '' };
      const options = { ttlMs: 1500 + random.below(2000), permits: PERMITS, ...limit };
      const checkRefusal = holders.beforeRefusal();
      try {
        await keys.lock(SEMAPHORE, options, async (held) => {
          holders.permitAcquired(process, held, oracle.store);
          await pause(process, random.below(1500));
        });
      } catch (error) {
        if (Object(error).code === 'LOCK_HELD') {
          checkRefusal();
        }
        throw error;
      }
    },
  );
}

/** Replaces a key that expires, if no other process has written it since it was listed. Sometimes deletes its prefix. */
export async function swap({ process, keys, situations }: Incarnation, random: Random, oracle: Oracle): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(1000),
    async () => {
      const page = await keys.list('swap/', { ...TIMEOUT, limit: 1 });
      const ifRevision = page[0]?.modRevision ?? 0;
      await pause(process, random.below(300));
      const revision = await keys.put('swap/a', '', { ...TIMEOUT, ifRevision, ttlMs: 200 + random.below(2000) });
      for (const each of [page.revision, revision - 1]) {
        const seen = oracle.store.apply({ type: 'range', key: Buffer.from('swap/a'), revision: each });
        // Otherwise the revision has been compacted.
        if (seen.type === 'range') {
          assert.equal(seen.keyValues[0]?.modRevision ?? 0, ifRevision, `the condition was false at revision ${each}`);
        }
      }
      await (random.once(4) && keys.delete('swap/', { ...TIMEOUT, prefix: true }));
    },
  );
}

export async function lease(
  { process, keys, situations }: Incarnation,
  random: Random,
  holders: Holders,
): Promise<never> {
  return await repeat(
    { process, situations },
    () => random.below(1000),
    async () => {
      const held = await keys.lease({ ...TIMEOUT, ttlMs: 1500 + random.below(2000) });
      holders.leaseGranted(process, held);
      await keys.put(`leases/${held.id}`, '', { ...TIMEOUT, lease: held });
      await pause(process, random.below(10_000));
      await held.end();
    },
  );
}

/** Returns a random request that does not delete lock keys. Compactions are rare, because they interrupt watches. */
function harmlessRequest(random: Random, now: number): Request {
  for (;;) {
    const made = randomRequest(random, now);
    if (!deletesInternalKeys(made) && (made.type !== 'compact' || random.once(20))) {
      return made;
    }
  }
}

function deletesInternalKeys(made: Request | Operation): boolean {
  if (made.type === 'transaction') {
    return [...made.success, ...made.failure].some(deletesInternalKeys);
  }
  return made.type === 'delete' && made.end !== undefined && made.key[0] === 0;
}
