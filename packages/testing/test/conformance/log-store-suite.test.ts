import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemLogStore } from '../../../consensus/src/adapters/storage/memory/index.ts';
import { StorageError } from '../../../consensus/src/base/errors.ts';
import type { LogStoreOpenOptions, LogStoreState } from '../../../consensus/src/base/ports/log-store.ts';
import type { Entry } from '../../../consensus/src/core/entry.ts';
import type { HardState } from '../../../consensus/src/core/hard-state.ts';
import { type LogId, NO_LOG_ID } from '../../../consensus/src/core/ids.ts';
import { type ConformanceSuite, runSuite } from '../../src/conformance/conformance-suite.ts';
import { logStoreSuite } from '../../src/conformance/log-store/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { PlainLogStore } from './plain-log-store.ts';

interface Mutant {
  readonly Store: new () => PlainLogStore;
  readonly caughtBy: readonly string[];
}

const MUTANTS: Readonly<Record<string, Mutant>> = {
  'accepts a gap': {
    Store: class extends PlainLogStore {
      override checkFollows(): void {}
    },
    caughtBy: [
      'rejects a first entry that leaves a gap',
      'rejects an entry that leaves a gap after the last one',
      'rejects an entry whose index already exists',
      'rejects an entry that leaves a gap after a purge beyond the end',
    ],
  },
  'checks only the first entry of a batch': {
    Store: class extends PlainLogStore {
      override checkFollows(entries: readonly Entry[]): void {
        super.checkFollows(entries.slice(0, 1));
      }
    },
    caughtBy: ['rejects a whole batch that contains a gap'],
  },
  'writes part of a rejected batch': {
    Store: class extends PlainLogStore {
      override async append(entries: readonly Entry[]): Promise<void> {
        this.checkWritable();
        for (const entry of entries) {
          this.checkFollows([entry]);
          this.entries.push(entry);
        }
      }
    },
    caughtBy: ['contains no part of a rejected batch when reopened'],
  },
  'continues after a failed write': {
    Store: class extends PlainLogStore {
      override checkFollows(entries: readonly Entry[]): void {
        try {
          super.checkFollows(entries);
        } finally {
          this.hasFailed = false;
        }
      }
    },
    caughtBy: ['rejects all writes after a failed write', 'rejects writes that were queued behind a failed write'],
  },
  'loses the last purged LogId beyond the end': {
    Store: class extends PlainLogStore {
      override async purge(upTo: LogId): Promise<void> {
        const last = this.lastLogId();
        await super.purge(upTo.index > last.index ? last : upTo);
      }
    },
    caughtBy: ['continues from the purged LogId after a purge beyond the end', 'appends after a purge beyond the end'],
  },
  'has no last LogId once everything is purged': {
    Store: class extends PlainLogStore {
      override async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
        return { ...(await super.open(options)), lastLogId: this.entries.at(-1)?.logId ?? NO_LOG_ID };
      }
    },
    caughtBy: [
      'reports the last purged LogId as the last LogId when all entries are purged, when reopened',
      'continues from the purged LogId after a purge beyond the end, when reopened',
    ],
  },
  'moves the purge point backwards': {
    Store: class extends PlainLogStore {
      override async purge(upTo: LogId): Promise<void> {
        await super.purge(upTo);
        this.lastPurged = upTo;
      }
    },
    caughtBy: [
      'never moves the purge point backwards, when reopened',
      'never moves the purge point backwards after a purge beyond the end',
    ],
  },
  'purges one entry too few': {
    Store: class extends PlainLogStore {
      override purge({ term, index }: LogId): Promise<void> {
        return super.purge({ term, index: index - 1 });
      }
    },
    caughtBy: ['purges up to and including the given LogId', 'purges the first entry'],
  },
  'truncates one entry too few': {
    Store: class extends PlainLogStore {
      override truncate(fromIndex: number): Promise<void> {
        return super.truncate(fromIndex + 1);
      }
    },
    caughtBy: [
      'empties the log when truncating from the first entry',
      'truncates the given index and all later entries',
    ],
  },
  'truncates one entry too many': {
    Store: class extends PlainLogStore {
      override truncate(fromIndex: number): Promise<void> {
        return super.truncate(fromIndex - 1);
      }
    },
    caughtBy: ['removes nothing when truncating past the end', 'truncates the given index and all later entries'],
  },
  'returns nothing when the first entry exceeds the limit': {
    Store: class extends PlainLogStore {
      override async read(fromIndex: number, toIndex: number, maxBytes: number): Promise<readonly Entry[]> {
        const page = await super.read(fromIndex, toIndex, maxBytes);
        return (page[0]?.payload.byteLength ?? 0) > maxBytes ? [] : page;
      }
    },
    caughtBy: [
      'returns a prefix of at least one entry when a read has a byte limit',
      'returns a complete 16 MiB entry regardless of the byte limit',
    ],
  },
  'ignores the limit of a read': {
    Store: class extends PlainLogStore {
      override read(fromIndex: number, toIndex: number): Promise<readonly Entry[]> {
        return super.read(fromIndex, toIndex, Number.MAX_SAFE_INTEGER);
      }
    },
    caughtBy: ['respects the byte limit of a read after the first entry'],
  },
  'reads up to and including the end of a range': {
    Store: class extends PlainLogStore {
      override read(fromIndex: number, toIndex: number, maxBytes: number): Promise<readonly Entry[]> {
        return super.read(fromIndex, toIndex + 1, maxBytes);
      }
    },
    caughtBy: ['returns no entries for an empty range', 'includes the start of a range and excludes its end'],
  },
  'mixes old and new entries in a read': {
    Store: class extends PlainLogStore {
      override async read(fromIndex: number, toIndex: number, maxBytes: number): Promise<readonly Entry[]> {
        const middle = Math.floor((fromIndex + Math.min(toIndex, 61)) / 2);
        const head = await super.read(fromIndex, Math.min(middle, toIndex), maxBytes);
        await new Promise((resolve) => setImmediate(resolve));
        return [...head, ...(await super.read(Math.max(middle, fromIndex), toIndex, maxBytes))];
      }
    },
    caughtBy: ['returns no gap and no mix of old and new entries during truncate and append'],
  },
  'reorders writes': {
    Store: class extends PlainLogStore {
      readonly #pending: HardState[] = [];
      override async saveHardState(hardState: HardState): Promise<void> {
        this.checkWritable();
        this.#pending.unshift(hardState);
        await Promise.resolve();
        this.hardState = this.#pending.shift() ?? hardState;
      }
    },
    caughtBy: ['reflects concurrent writes in call order when reopened'],
  },
  'saves the term without the vote': {
    Store: class extends PlainLogStore {
      override saveHardState({ term }: HardState): Promise<void> {
        return super.saveHardState({ term, votedFor: null, promiseMs: 0, lostUpTo: null });
      }
    },
    caughtBy: ['returns the last saved hard state when reopened'],
  },
  'loses the payload of large entries': {
    Store: class extends PlainLogStore {
      override append(entries: readonly Entry[]): Promise<void> {
        return super.append(entries.map((entry) => ({ ...entry, payload: entry.payload.slice(0, 65_535) })));
      }
    },
    caughtBy: [
      'returns entries of every kind unchanged',
      'returns a complete 16 MiB entry regardless of the byte limit',
    ],
  },
  'accepts writes after close': {
    Store: class extends PlainLogStore {
      override checkWritable(): void {
        if (this.hasFailed) {
          throw new StorageError('failed');
        }
      }
    },
    caughtBy: ['rejects every call after close', 'can be closed twice, even concurrently'],
  },
  'drops in-flight writes on close': {
    Store: class extends PlainLogStore {
      override async append(entries: readonly Entry[]): Promise<void> {
        await new Promise((resolve) => setImmediate(resolve));
        await super.append(entries);
      }
    },
    caughtBy: ['completes in-flight writes before closing', 'persists writes that were in flight during close'],
  },
  'acknowledges small writes before large ones': {
    Store: class extends PlainLogStore {
      override async append(entries: readonly Entry[]): Promise<void> {
        await super.append(entries);
        if (entries.length > 1) {
          await new Promise((resolve) => setImmediate(resolve));
        }
      }
    },
    caughtBy: ['resolves writes in call order', 'resolves a no-op write only after earlier writes'],
  },
  'acknowledges an empty append immediately': {
    Store: class extends PlainLogStore {
      #tail: Promise<void> = Promise.resolve();
      override append(entries: readonly Entry[]): Promise<void> {
        return entries.length === 0 ? Promise.resolve() : this.#inOrder(super.append(entries));
      }
      override saveHardState(hardState: HardState): Promise<void> {
        return this.#inOrder(super.saveHardState(hardState));
      }
      override truncate(fromIndex: number): Promise<void> {
        return this.#inOrder(super.truncate(fromIndex));
      }
      override purge(upTo: LogId): Promise<void> {
        return this.#inOrder(super.purge(upTo));
      }
      #inOrder(write: Promise<void>): Promise<void> {
        this.#tail = Promise.all([this.#tail, write]).then(() => {});
        return this.#tail;
      }
    },
    caughtBy: ['resolves a no-op write only after earlier writes'],
  },
  'reuses the buffer that a read returned': {
    Store: class extends PlainLogStore {
      readonly #memory = new Uint8Array(1_000_000);
      override async read(fromIndex: number, toIndex: number, maxBytes: number): Promise<readonly Entry[]> {
        let used = 0;
        return (await super.read(fromIndex, toIndex, maxBytes)).map((entry) => {
          const payload = this.#memory.subarray(used, used + entry.payload.byteLength);
          payload.set(entry.payload);
          used += payload.byteLength;
          return { ...entry, payload };
        });
      }
    },
    caughtBy: ['does not modify returned entries during later writes'],
  },
  'retains one entry too many when a truncate follows a purge': {
    Store: class extends PlainLogStore {
      override async truncate(fromIndex: number): Promise<void> {
        const isRare = this.lastPurged.index > 3 && fromIndex % 3 === 0;
        await super.truncate(isRare ? fromIndex + 1 : fromIndex);
      }
    },
    caughtBy: ['matches an array model in random histories'],
  },
  'forgets the vote for a term that it loaded on open': {
    Store: class extends PlainLogStore {
      override async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
        const state = await super.open(options);
        const { term, votedFor } = state.hardState;
        const isForgotten = term > 10 && term < 100;
        return { ...state, hardState: { ...state.hardState, votedFor: isForgotten ? null : votedFor } };
      }
    },
    caughtBy: ['matches an array model in random histories with a reopen after every step'],
  },
  'exceeds the limit of a read when reopened': {
    Store: class extends PlainLogStore {
      #isReopened = false;
      override async close(): Promise<void> {
        await super.close();
        this.#isReopened = true;
      }
      override read(fromIndex: number, toIndex: number, maxBytes: number): Promise<readonly Entry[]> {
        return super.read(fromIndex, toIndex, this.#isReopened ? maxBytes + 5000 : maxBytes);
      }
    },
    caughtBy: ['respects the byte limit of a read after the first entry, when reopened'],
  },
  'truncates large entries on close': {
    Store: class extends PlainLogStore {
      override async close(): Promise<void> {
        await super.close();
        this.entries = this.entries.map((entry) => ({ ...entry, payload: entry.payload.slice(0, 1_000_000) }));
      }
    },
    caughtBy: ['returns complete 16 MiB entries regardless of the byte limit, when reopened'],
  },
  'opens the data of any node': {
    Store: class extends PlainLogStore {
      override open(options: LogStoreOpenOptions): Promise<LogStoreState> {
        this.identity = null;
        return super.open(options);
      }
    },
    caughtBy: [
      'rejects an open with a different node ID',
      'rejects an open with a different cluster name',
      'retains the identity from the first open, with the saved cluster ID',
    ],
  },
};

describe('logStoreSuite', () => {
  test('passes a correct store', async () => {
    assert.deepEqual(await failingCases(suiteFor(PlainLogStore)), []);
  });

  for (const [name, { Store, caughtBy }] of Object.entries(MUTANTS)) {
    test(`catches a store that ${name}`, () => expectCaught(suiteFor(Store), caughtBy));
  }

  test('lists the cases that a non-persistent store skips', async () => {
    const suite = logStoreSuite({ persistent: false, create: () => ({ make: () => new PlainLogStore() }) });
    assert.deepEqual(await failingCases(suite), []);
    assert.ok(suite.notCovered.length > 20);
    assert.ok(suite.notCovered.every(({ reason }) => reason.includes('persistent: false')));
  });

  test('lists the cases that need undeclared capabilities', () => {
    const { cases, notCovered } = suiteFor(PlainLogStore);
    const missing = new Set(notCovered.map(({ reason }) => /no '([a-z-]+)'/.exec(reason)?.[1]));
    assert.deepEqual([...missing].toSorted(), ['corruption', 'crash', 'faults', 'lock']);
    const create = () => ({ make: () => new PlainLogStore() });
    const capabilities = ['crash', 'crash-points', 'corruption', 'faults', 'lock'] as const;
    const all = logStoreSuite({ persistent: true, capabilities, create });
    assert.deepEqual(all.notCovered, []);
    assert.equal(all.cases.length, cases.length + notCovered.length);
  });

  test('names the missing method when a fixture lacks a declared capability', async () => {
    const create = () => ({ make: () => new PlainLogStore() });
    const suite = logStoreSuite({ persistent: true, capabilities: ['crash'], create });
    const found = suite.cases.find(({ name }) => name.includes('crash'));
    await assert.rejects(() => found?.run() ?? Promise.resolve(), { name: 'TypeError', message: /crash\(\)/ });
  });

  test('closes the store and removes its fixture when a case fails', async () => {
    const events: string[] = [];
    class Tracked extends MemLogStore {
      override async close(): Promise<void> {
        events.push('close');
        await super.close();
      }
      override async append(): Promise<void> {
        throw new Error('disk full');
      }
    }
    const create = () => ({ make: () => new Tracked(), remove: () => void events.push('remove') });
    const [, failing] = logStoreSuite({ persistent: false, create }).cases;
    assert.ok(failing !== undefined);
    await assert.rejects(failing.run, /disk full/);
    assert.deepEqual(events, ['close', 'remove']);
  });

  test('registers every case under a unique name', () => {
    const suite = suiteFor(PlainLogStore);
    const names: string[] = [];
    runSuite(suite, (name) => names.push(name));
    assert.equal(names.length, suite.cases.length);
    assert.equal(new Set(names).size, names.length);
  });
});

function suiteFor(Store: new () => PlainLogStore): ConformanceSuite {
  const create = () => {
    const store = new Store();
    return { make: () => store };
  };
  return logStoreSuite({ persistent: true, create });
}
