/** Log store cases for crashes: acknowledged writes survive, and no write survives unless all earlier ones do. */
import assert from 'node:assert/strict';
import { logId } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { CRASH_TICKS, forEachCrashPoint, isFrozenFirst, waitTicks } from '../crash-points.ts';
import { abandon } from '../expect.ts';
import { sampleEntries, sampleEntry } from '../sample-entries.ts';
import { expectOneOf, IssuedWrites, type LogStoreContext, PRISTINE_STATE, writeAll } from './context.ts';
import { LogModel, type LogWrite } from './log-model.ts';

/** Writes of every durable type, in an order that a node could produce. Each one changes the log. */
const WRITES: readonly LogWrite[] = [
  { type: 'save-hard-state', hardState: { term: 1, votedFor: 7, promiseMs: 1500, lostUpTo: null } },
  { type: 'append', entries: sampleEntries(1, 1, 6) },
  { type: 'save-identity', clusterId: 'cluster-1' },
  { type: 'append', entries: sampleEntries(1, 6, 30, 3000) },
  { type: 'save-hard-state', hardState: { term: 3, votedFor: null, promiseMs: 1500, lostUpTo: null } },
  { type: 'truncate', fromIndex: 20 },
  { type: 'append', entries: sampleEntries(3, 20, 25) },
  { type: 'purge', upTo: logId(1, 4) },
  { type: 'save-hard-state', hardState: { term: 4, votedFor: 1, promiseMs: 1500, lostUpTo: null } },
  { type: 'append', entries: [sampleEntry(4, 25)] },
  { type: 'truncate', fromIndex: 23 },
  { type: 'append', entries: sampleEntries(4, 23, 40, 1000) },
  { type: 'purge', upTo: logId(4, 60) },
  { type: 'append', entries: sampleEntries(4, 61, 63) },
];

/** Cases that need the `crash` capability. */
export const crashChecks: Checks<LogStoreContext> = {
  'retains the identity from the first open after a crash': async (context) => {
    for (let seed = 0; seed < 8; seed += 1) {
      await context.withNewContext(async (fresh) => {
        const { identity } = await fresh.crashAndReopen(seed);
        assert.deepEqual({ ...identity }, PRISTINE_STATE.identity);
      });
    }
  },

  'retains every acknowledged write after a crash': async (context) => {
    let model = new LogModel();
    for (const [seed, write] of WRITES.entries()) {
      model = await writeAll(context, [write], model);
      await context.crashAndReopen(seed);
      await expectOneOf(context, [model]);
    }
  },

  'retains the acknowledged writes and a prefix of the later ones after a crash': async (context) => {
    for (const awaited of [...WRITES.keys(), WRITES.length]) {
      await context.withNewContext((fresh) => crashAfterSome(fresh, awaited));
    }
  },

  'retains the recovered data after a second crash': async (context) => {
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      await context.withNewContext(async (fresh) => {
        const issued = new IssuedWrites(fresh, new LogModel(), WRITES);
        await waitTicks(ticks);
        const possible = issued.possible();
        await fresh.crashAndReopen(seed);
        const model = await expectOneOf(fresh, possible);
        await fresh.crashAndReopen(seed + 1);
        await expectOneOf(fresh, [model]);
      });
    }
  },

  'never recovers an entry without the hard state saved before it': async (context) => {
    for (const [position, ticks] of CRASH_TICKS.entries()) {
      const term = position + 1;
      const { store, state } = context;
      const first = state.lastLogId.index + 1;
      abandon(store.saveHardState({ term, votedFor: 7, promiseMs: 1500, lostUpTo: null }));
      abandon(store.append(sampleEntries(term, first, first + 3)));
      abandon(store.saveHardState({ term, votedFor: 7, promiseMs: 1500, lostUpTo: null }));
      await waitTicks(ticks);
      const { hardState, lastLogId } = await context.crashAndReopen(term);
      assert.ok(
        hardState.term >= lastLogId.term,
        `the log has an entry of term ${lastLogId.term}, but the hard state has term ${hardState.term}`,
      );
    }
  },

  'never recovers a vote without the entries appended before it': async (context) => {
    for (const [position, ticks] of CRASH_TICKS.entries()) {
      const term = position + 1;
      const { store, state } = context;
      const first = state.lastLogId.index + 1;
      abandon(store.append(sampleEntries(term, first, first + 3)));
      abandon(store.saveHardState({ term, votedFor: 7, promiseMs: 1500, lostUpTo: null }));
      await waitTicks(ticks);
      const { hardState, lastLogId } = await context.crashAndReopen(term);
      assert.ok(
        lastLogId.term >= hardState.term,
        `the vote of term ${hardState.term} survived, but the entries appended before it did not`,
      );
    }
  },

  'recovers a batch completely or not at all after a crash': async (context) => {
    const batches: LogWrite[] = [1, 101, 201].map((first) => ({
      type: 'append',
      entries: sampleEntries(2, first, first + 100, 700),
    }));
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      await context.withNewContext(async (fresh) => {
        const issued = new IssuedWrites(fresh, new LogModel(), batches);
        await waitTicks(ticks);
        const possible = issued.possible();
        await fresh.crashAndReopen(seed);
        await expectOneOf(fresh, possible);
      });
    }
  },

  'retains an acknowledged 16 MiB entry after a crash': async (context) => {
    const entries = [sampleEntry(1, 1), sampleEntry(1, 2, 16 * 1024 * 1024), sampleEntry(1, 3)];
    for (let seed = 0; seed < 4; seed += 1) {
      await context.withNewContext(async (fresh) => {
        const model = await writeAll(fresh, [{ type: 'append', entries }]);
        await fresh.crashAndReopen(seed);
        await expectOneOf(fresh, [model]);
      });
    }
  },

  'loses nothing in a crash during close': async (context) => {
    let model = await writeAll(context, WRITES);
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      const first = model.lastLogId.index + 1;
      model = await writeAll(context, [{ type: 'append', entries: sampleEntries(9, first, first + 1) }], model);
      abandon(context.store.close());
      await waitTicks(ticks);
      await context.crashAndReopen(seed);
      await expectOneOf(context, [model]);
    }
  },

  'accepts further writes after crash recovery': async (context) => {
    const before = await writeAll(context, WRITES);
    await context.crashAndReopen(3);
    const last = before.lastLogId.index;
    const later: readonly LogWrite[] = [
      { type: 'truncate', fromIndex: last },
      { type: 'append', entries: sampleEntries(9, last, last + 5) },
      { type: 'purge', upTo: logId(9, last + 1) },
    ];
    const model = await writeAll(context, later, before);
    await context.reopen();
    await expectOneOf(context, [model]);
  },
};

/** Cases that need the `crash-points` capability. */
export const crashPointChecks: Checks<LogStoreContext> = {
  'retains acknowledged sequential writes after a crash at any disk operation': (context) =>
    crashAtEveryPoint(context, async (fresh, work) => {
      for (const write of WRITES) {
        work.issued = new IssuedWrites(fresh, work.issued.last, [write]);
        await work.issued.done();
      }
      await fresh.store.close();
    }),

  'retains acknowledged concurrent writes after a crash at any disk operation': (context) =>
    crashAtEveryPoint(context, async (fresh, work) => {
      work.issued = new IssuedWrites(fresh, new LogModel(), WRITES);
      await work.issued.done();
    }),

  'can be opened after a crash at any disk operation of the first open': (context) =>
    forEachCrashPoint((point, seed) =>
      context.withUnopenedContext(async (fresh) => {
        const frozen = fresh.freezeAfter(point);
        const isFrozen = await isFrozenFirst(frozen, fresh.open('instance-1'));
        await fresh.crash(seed);
        await fresh.makeNext();
        await expectIdentityOf(fresh, isFrozen ? ['instance-1', 'instance-2'] : ['instance-1']);
        return isFrozen;
      }),
    ),

  'loses nothing in a crash at any disk operation of a reopen': async (context) => {
    const model = await writeAll(context, WRITES);
    await forEachCrashPoint(async (point, seed) => {
      await context.crash(seed);
      await context.makeNext();
      const isFrozen = await isFrozenFirst(context.freezeAfter(point), context.open());
      await context.crashAndReopen(seed);
      await expectOneOf(context, [model]);
      return isFrozen;
    });
  },
};

async function crashAfterSome(context: LogStoreContext, awaited: number): Promise<void> {
  const issued = new IssuedWrites(context, new LogModel(), WRITES);
  await Promise.all(issued.promises.slice(0, awaited));
  const possible = issued.possible();
  await context.crashAndReopen(awaited);
  await expectOneOf(context, possible);
}

/** The writes issued so far. */
interface Work {
  issued: IssuedWrites;
}

async function crashAtEveryPoint(
  context: LogStoreContext,
  write: (context: LogStoreContext, work: Work) => Promise<void>,
): Promise<void> {
  await forEachCrashPoint((point, seed) =>
    context.withNewContext(async (fresh) => {
      const work = { issued: new IssuedWrites(fresh, new LogModel(), []) };
      const frozen = fresh.freezeAfter(point);
      const isFrozen = await isFrozenFirst(frozen, write(fresh, work));
      const possible = work.issued.possible();
      await fresh.crashAndReopen(seed);
      await expectOneOf(fresh, possible);
      return isFrozen;
    }),
  );
}

/** Asserts that a store whose first open may have been interrupted has a stable identity from now on. */
async function expectIdentityOf(context: LogStoreContext, instanceIds: readonly string[]): Promise<void> {
  const { identity } = await context.open('instance-2');
  assert.ok(
    instanceIds.includes(identity.instanceId),
    `the instance ID is '${identity.instanceId}', expected ${instanceIds.join(' or ')}`,
  );
  const model = await writeAll(context, WRITES);
  const reopened = await context.reopen();
  assert.deepEqual({ ...reopened.identity }, { ...identity, clusterId: model.clusterId });
  await expectOneOf(context, [model]);
}
