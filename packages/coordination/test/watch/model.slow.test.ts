import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import { RevisionCompactedError } from '../../src/errors.ts';
import type { KeyEvent } from '../../src/watch/events.ts';
import type { WatchedRevision } from '../../src/watch/watcher.ts';
import { ExpectedChanges } from '../support/expected-changes.ts';
import { backends, Machine } from '../support/machines.ts';
import { randomKeys, randomRequest } from '../support/random-requests.ts';
import { ReferenceStore } from '../support/reference-store.ts';

/** A watch and its expected events. */
class CheckedWatch {
  readonly #shown: AsyncIterableIterator<WatchedRevision>;
  readonly #expected: ExpectedChanges;
  isCompacted = false;

  constructor(machine: Machine, expected: ExpectedChanges) {
    this.#shown = machine.state.watch(expected.request);
    this.#expected = expected;
  }

  /** Reads and checks the next revision, if the machine has one for this watch. Returns whether it did. */
  async read(newestRevision: number): Promise<boolean> {
    if (this.isCompacted || this.#expected.next(newestRevision) === null) {
      return false;
    }
    try {
      const { value } = await this.#shown.next();
      assert.equal(value.newestRevision, newestRevision);
      this.#expected.check(value);
    } catch (error) {
      if (!(error instanceof RevisionCompactedError)) {
        throw error;
      }
      this.#expected.skip(error);
      this.isCompacted = true;
    }
    return true;
  }
}

/** One machine applies everything. A second, watched machine sometimes lags and then installs a snapshot. */
async function watchAtRandom(seed: number, makeHome: (typeof backends)['memory']): Promise<readonly CheckedWatch[]> {
  const random = new Random(seed);
  const slow = new ReferenceStore();
  const [first, watched] = [await Machine.open(makeHome()), await Machine.open(makeHome())];
  const watches: CheckedWatch[] = [];
  let isBehind: boolean = false;
  let newestRevision = slow.revision;
  for (let step = 0; step < 600; step += 1) {
    const request = randomRequest(random, slow.revision);
    slow.apply(request);
    await first.apply(request);
    const isCopied: boolean = isBehind && random.once(10);
    if (isCopied) {
      await watched.copy(first);
    } else if (!isBehind) {
      await watched.apply(request);
    }
    if (isCopied || !isBehind) {
      newestRevision = slow.revision;
    }
    isBehind = !isCopied && (isBehind || random.once(50));
    if (random.once(20)) {
      const fromRevision = Math.max(1, slow.compactRevision, newestRevision + 5 - random.below(30));
      const options = {
        withPrevious: random.once(2),
        ...(random.once(3) && { only: random.pick<KeyEvent['type']>(['put', 'delete']) }),
      };
      const isFromNow = random.once(3);
      const range = { ...randomKeys(random), ...options, ...(!isFromNow && { fromRevision }) };
      const expected = new ExpectedChanges(slow, range, isFromNow ? newestRevision + 1 : fromRevision);
      watches.push(new CheckedWatch(watched, expected));
    }
    for (const watch of watches) {
      if (random.once(8)) {
        await watch.read(newestRevision);
      }
    }
  }
  for (const watch of watches) {
    while (await watch.read(newestRevision)) {}
  }
  await Promise.all([first.end(), watched.end()]);
  return watches;
}

describe('watches under random requests, compactions and snapshots', () => {
  const runs = [...[1, 2, 3, 4].map((seed) => ['memory', seed] as const), ['disk', 5] as const];
  for (const [name, seed] of runs) {
    test(`deliver the same events as the reference model, state in ${name}, seed ${seed}`, async () => {
      const watches = await watchAtRandom(seed, backends[name]);
      const compacted = watches.filter(({ isCompacted }) => isCompacted).length;
      assert.ok(compacted > 0 && compacted < watches.length, `${compacted} of ${watches.length}`);
    });
  }
});
