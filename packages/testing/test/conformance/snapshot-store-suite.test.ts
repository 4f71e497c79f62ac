import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { SnapshotReader, StoredSnapshot } from '../../../consensus/src/base/ports/snapshot-store.ts';
import { NO_MEMBERSHIP } from '../../../consensus/src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../../consensus/src/core/message.ts';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import { snapshotStoreSuite } from '../../src/conformance/snapshot-store/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { type PlainSnapshot, PlainSnapshotStore, PlainWriter } from './plain-snapshot-store.ts';

interface Mutant {
  readonly Store: new () => PlainSnapshotStore;
  readonly caughtBy: readonly string[];
}

/** A store whose writers are broken. */
function withWriter(Writer: typeof PlainWriter): new () => PlainSnapshotStore {
  return class extends PlainSnapshotStore {
    override makeWriter(meta: SnapshotMeta, codecId: string): PlainWriter {
      return new Writer(this, meta, codecId);
    }
  };
}

const MUTANTS: Readonly<Record<string, Mutant>> = {
  'exposes a snapshot before it is published': {
    Store: withWriter(
      class extends PlainWriter {
        override async write(chunk: Uint8Array): Promise<void> {
          await super.write(chunk);
          this.store.newest = { snapshot: this.describe(), bytes: this.bytes };
        }
      },
    ),
    caughtBy: [
      'hides an unpublished snapshot',
      'replaces the previous snapshot atomically on publish',
      'hides an unpublished snapshot when reopened',
    ],
  },
  'forgets a published snapshot': {
    Store: withWriter(
      class extends PlainWriter {
        override async publish(): Promise<StoredSnapshot> {
          const { newest } = this.store;
          const stored = await super.publish();
          this.store.newest = newest;
          return stored;
        }
      },
    ),
    caughtBy: [
      'reports the metadata, size and checksum of a published snapshot',
      'replaces the previous snapshot atomically on publish',
      'returns the latest published snapshot when reopened',
    ],
  },
  'removes the published snapshot when a new one is created': {
    Store: class extends PlainSnapshotStore {
      override makeWriter(meta: SnapshotMeta, codecId: string): PlainWriter {
        this.newest = null;
        return super.makeWriter(meta, codecId);
      }
    },
    caughtBy: [
      'replaces the previous snapshot atomically on publish',
      'retains the published snapshot when a new one is aborted',
    ],
  },
  'invalidates an open reader': {
    Store: class extends PlainSnapshotStore {
      override makeReader(found: PlainSnapshot): SnapshotReader {
        const reader = super.makeReader(found);
        return { ...reader, chunks: (fromOffset) => super.makeReader(this.newest ?? found).chunks(fromOffset) };
      }
    },
    caughtBy: ['keeps an open reader valid when newer snapshots are published'],
  },
  'restarts instead of resuming': {
    Store: class extends PlainSnapshotStore {
      override bytesToResume(): Uint8Array {
        return new Uint8Array(0);
      }
    },
    caughtBy: [
      'resumes an interrupted snapshot at the retained offset',
      'resumes a snapshot that is interrupted several times',
    ],
  },
  'resumes with the bytes of another snapshot': {
    Store: class extends PlainSnapshotStore {
      override bytesToResume(): Uint8Array {
        return this.unfinished?.bytes ?? new Uint8Array(0);
      }
    },
    caughtBy: ['discards an unfinished snapshot when one with a different ID is created'],
  },
  'retains an aborted snapshot': {
    Store: withWriter(
      class extends PlainWriter {
        override close(): Promise<void> {
          return super.close({ keep: true });
        }
      },
    ),
    caughtBy: ['does not resume an aborted snapshot'],
  },
  'removes a published snapshot when its writer is closed': {
    Store: withWriter(
      class extends PlainWriter {
        override async close({ keep }: { readonly keep: boolean }): Promise<void> {
          this.store.newest = keep ? this.store.newest : null;
          await super.close({ keep });
        }
      },
    ),
    caughtBy: ['retains a published snapshot when its writer is closed'],
  },
  'lets a superseded writer publish': {
    Store: withWriter(
      class extends PlainWriter {
        override checkCurrent(): void {}
      },
    ),
    caughtBy: [
      'ignores a writer that was superseded by one with a different ID',
      'rejects writes to a published or closed writer',
    ],
  },
  'reports a wrong checksum': {
    Store: withWriter(
      class extends PlainWriter {
        override get checksum(): number {
          return 0;
        }
      },
    ),
    caughtBy: [
      'reports the metadata, size and checksum of a published snapshot',
      'resumes an interrupted snapshot at the retained offset',
    ],
  },
  'counts chunks instead of bytes': {
    Store: withWriter(
      class extends PlainWriter {
        override describe(): StoredSnapshot {
          return { ...super.describe(), sizeBytes: 1 };
        }
      },
    ),
    caughtBy: ['reports the metadata, size and checksum of a published snapshot'],
  },
  'loses the membership': {
    Store: withWriter(
      class extends PlainWriter {
        override describe(): StoredSnapshot {
          return { ...super.describe(), meta: { ...this.meta, membership: NO_MEMBERSHIP } };
        }
      },
    ),
    caughtBy: ['reports the metadata, size and checksum of a published snapshot'],
  },
  'ignores the offset of a read': {
    Store: class extends PlainSnapshotStore {
      override makeReader(found: PlainSnapshot): SnapshotReader {
        const reader = super.makeReader(found);
        return { ...reader, chunks: () => reader.chunks(0) };
      }
    },
    caughtBy: ['serves concurrent reads from any offset'],
  },
  'loses its data when it is closed': {
    Store: class extends PlainSnapshotStore {
      override async close(): Promise<void> {
        this.newest = null;
        await super.close();
      }
    },
    caughtBy: ['returns the latest published snapshot when reopened'],
  },
};

describe('snapshotStoreSuite', () => {
  test('passes a correct store', async () => {
    assert.deepEqual(await failingCases(suiteFor(PlainSnapshotStore)), []);
  });

  for (const [name, { Store, caughtBy }] of Object.entries(MUTANTS)) {
    test(`catches a store that ${name}`, () => expectCaught(suiteFor(Store), caughtBy));
  }

  test('lists the cases that a non-persistent store skips', async () => {
    const suite = snapshotStoreSuite({ persistent: false, create: () => ({ make: () => new PlainSnapshotStore() }) });
    assert.deepEqual(await failingCases(suite), []);
    assert.ok(suite.notCovered.some(({ name }) => name.includes('when reopened')));
    assert.ok(suite.notCovered.every(({ reason }) => reason.includes('persistent: false')));
  });

  test('lists the cases that need undeclared capabilities', () => {
    const { notCovered } = suiteFor(PlainSnapshotStore);
    const missing = new Set(notCovered.map(({ reason }) => /no '([a-z-]+)'/.exec(reason)?.[1]));
    assert.deepEqual([...missing].toSorted(), ['corruption', 'crash', 'faults', 'lock']);
  });
});

function suiteFor(Store: new () => PlainSnapshotStore): ConformanceSuite {
  const create = () => {
    const store = new Store();
    return { make: () => store };
  };
  return snapshotStoreSuite({ persistent: true, create });
}
