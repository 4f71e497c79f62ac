/** What runs in each process of the simulated cluster, as long as that lives. */
import { ConsensusError } from 'zlayer-consensus';
import type { Random } from '../../../../test/support/random.ts';
import type { SimProcess } from '../../../testing/src/simulated/time/sim-process.ts';
import type { Operation, Request } from '../../src/core/requests.ts';
import { CompactedError, CoordinationError } from '../../src/errors.ts';
import type { ExpectedChanges } from '../support/expected-changes.ts';
import { randomRange, randomRequest } from '../support/random-requests.ts';
import { GUARDED, type Holders, LOCK } from './holders.ts';
import type { Life } from './member.ts';
import type { Truth } from './truth.ts';

const PATIENCE = { timeoutMs: 2000 };

/** Again and again; whatever may happen to a call in a cluster at its worst is no reason to end. */
async function repeat(process: SimProcess, pauseMs: () => number, call: () => Promise<unknown>): Promise<never> {
  for (;;) {
    try {
      await call();
    } catch (error) {
      const isUsual =
        ConsensusError.is(error) || (error instanceof CoordinationError && error.code.startsWith('LEASE_'));
      if (!isUsual) {
        throw error;
      }
    }
    await pause(process, pauseMs());
  }
}

async function pause(process: SimProcess, ms: number): Promise<void> {
  await new Promise<void>((resolve) => process.setTimer(ms, resolve));
}

/** Changes and reads all kinds of things. */
export async function request({ process, keys: { node } }: Life, random: Random, truth: Truth): Promise<never> {
  return await repeat(
    process,
    () => random.below(100),
    async () => {
      const { knownRevision, store } = truth;
      truth.answered(await node.propose(harmlessRequest(random, store.revision), PATIENCE), knownRevision);
    },
  );
}

export async function read({ process, state, keys: { node } }: Life, random: Random, truth: Truth): Promise<never> {
  return await repeat(
    process,
    () => random.below(200),
    async () => {
      const { knownRevision, store } = truth;
      const range = { ...randomRange(random, store.revision), revision: 0 };
      truth.read(range, await node.read(() => state.range(range), PATIENCE), knownRevision);
    },
  );
}

/** Goes on where the process before it came to. */
export async function watch({ process, state }: Life, random: Random, expected: ExpectedChanges): Promise<never> {
  for (;;) {
    try {
      for await (const shown of state.watch({ ...expected.request, fromRevision: expected.nextRevision })) {
        expected.check(shown);
        if (random.once(50)) {
          await pause(process, random.below(5000));
        }
      }
    } catch (error) {
      if (!(error instanceof CompactedError)) {
        throw error;
      }
      expected.skip(error);
    }
  }
}

export async function lock({ process, keys }: Life, random: Random, holders: Holders): Promise<never> {
  return await repeat(
    process,
    () => random.below(500),
    async () => {
      await keys.lock(LOCK, { ttlMs: 1500 + random.below(2000) }, async (held) => {
        holders.lockTaken(process, held);
        await pause(process, random.below(1000));
        // It may have lost the lock by now, and not know.
        await keys.put(GUARDED, `${held.token}`, { ...PATIENCE, lock: held });
      });
    },
  );
}

export async function lease({ process, keys }: Life, random: Random, holders: Holders): Promise<never> {
  return await repeat(
    process,
    () => random.below(1000),
    async () => {
      const held = await keys.lease({ ...PATIENCE, ttlMs: 1500 + random.below(2000) });
      holders.leaseGranted(process, held);
      await keys.put(`leases/${held.id}`, '', { ...PATIENCE, lease: held });
      await pause(process, random.below(10_000));
      await held.end();
    },
  );
}

/** Anything but what would delete the keys of those who want a lock; seldom what watches can't go on after. */
function harmlessRequest(random: Random, now: number): Request {
  for (;;) {
    const made = randomRequest(random, now);
    if (!deletesHidden(made) && (made.type !== 'compact' || random.once(20))) {
      return made;
    }
  }
}

function deletesHidden(made: Request | Operation): boolean {
  if (made.type === 'transaction') {
    return [...made.success, ...made.failure].some(deletesHidden);
  }
  return made.type === 'delete' && made.end !== undefined && made.key[0] === 0;
}
