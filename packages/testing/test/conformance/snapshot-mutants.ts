/** Snapshot stores with bugs that a crash, a disk error or corrupt data reveals, and the cases that catch each. */
import { crc32 } from 'node:zlib';
import { IdentityError, StorageError } from '../../../consensus/src/base/errors.ts';
import type { SnapshotWriter, StoredSnapshot } from '../../../consensus/src/base/ports/snapshot-store.ts';
import type { SnapshotMeta } from '../../../consensus/src/core/message.ts';
import { sampleSnapshot } from '../../src/conformance/snapshot-store/context.ts';
import { JournalSnapshotStore, JournalWriter, type SnapshotRecord } from './journal-snapshot-store.ts';
import type { PlainProcess } from './plain-disk.ts';
import { parseLine } from './plain-disk.ts';

export interface SnapshotMutant {
  readonly Store: new (process: PlainProcess) => JournalSnapshotStore;
  readonly caughtBy: readonly string[];
}

const PUBLISHED = 'retains a published snapshot after a crash';
const WRITING = 'retains the published snapshot after a crash while writing a new one';
const PUBLISHING = 'has the old or the new snapshot after a crash during publish';
const COMPLETED = 'can complete an unfinished snapshot after a crash';
const ABORTED = 'does not recover an aborted snapshot after a crash';
const POINTS =
  'has the old or the new snapshot after a crash at any disk operation, and the new one if it was acknowledged';
const POINTS_TWICE = 'loses nothing in a crash at any disk operation followed by a crash during open';
const POINTS_NEW_STORE = 'can be opened after a crash at any disk operation of the first open';
const POINTS_COMPLETED = 'can complete an unfinished snapshot after a crash at any disk operation';
const WRITE_ERROR = 'retains the old snapshot and fails the new one on a write error';
const NOT_SYNCED = 'retains the old snapshot and fails the new one on a sync error';
const FULL = 'retains the old snapshot and fails the new one on a full disk';
const FAILED_LATE = 'does not acknowledge a snapshot when the disk fails during publish';
const OPENED_AGAIN = 'retains its data after a disk error during open';
const SAYS_FULL = 'reports a full disk in the error message';
const FLIPPED = 'skips or rejects a snapshot with a flipped bit';
const CUT = 'skips or rejects a truncated snapshot';
const DESCRIPTION_FLIPPED = 'skips or rejects a snapshot with a flipped bit in its description';
const DESCRIPTION_CUT = 'skips or rejects a snapshot with a truncated description';
const UNFINISHED_FLIPPED = 'does not publish corrupt data when resuming a snapshot with a flipped bit';
const UNFINISHED_CUT = 'does not publish corrupt data when resuming a truncated snapshot';

/** A store whose writers are broken. */
function withWriter(Writer: typeof JournalWriter): SnapshotMutant['Store'] {
  return class extends JournalSnapshotStore {
    override makeWriter(meta: SnapshotMeta, codecId: string): JournalWriter {
      return new Writer(this, meta, codecId);
    }
  };
}

export const SNAPSHOT_MUTANTS: Readonly<Record<string, SnapshotMutant>> = {
  'publishes without a sync': {
    Store: class extends JournalSnapshotStore {
      override async sync(): Promise<void> {}
    },
    caughtBy: [PUBLISHED, POINTS, NOT_SYNCED, FAILED_LATE],
  },
  'removes the old snapshot before it writes the new one': {
    Store: class extends JournalSnapshotStore {
      override async create(meta: SnapshotMeta, codecId: string): Promise<SnapshotWriter> {
        await this.process.cut(0);
        return await super.create(meta, codecId);
      }
    },
    caughtBy: [WRITING, PUBLISHING, POINTS],
  },
  'removes the old snapshot before the new one is synced': {
    Store: withWriter(
      class extends JournalWriter {
        override async publish(): Promise<StoredSnapshot> {
          const { process, disk } = this.journal;
          const begun = disk.lines.findLastIndex((line) => line.includes('"begin"'));
          const lines = disk.lines.slice(begun);
          await process.cut(0);
          for (const line of lines) {
            await process.write(line);
          }
          return await super.publish();
        }
      },
    ),
    caughtBy: [PUBLISHING, POINTS],
  },
  'publishes an incomplete snapshot on open': {
    Store: class extends JournalSnapshotStore {
      override async replay(): Promise<void> {
        await super.replay();
        const { unfinished } = this;
        if (unfinished !== null) {
          this.newest = { snapshot: unfinished.describe(), bytes: unfinished.bytes };
        }
      }
    },
    caughtBy: [WRITING, POINTS],
  },
  'publishes an aborted snapshot': {
    Store: withWriter(
      class extends JournalWriter {
        override async close(options: { readonly keep: boolean }): Promise<void> {
          if (!this.isDone && !options.keep) {
            await this.publish();
          }
          await super.close(options);
        }
      },
    ),
    caughtBy: [ABORTED],
  },
  'counts the retained bytes of an unfinished snapshot twice': {
    Store: class extends JournalSnapshotStore {
      override async replay(): Promise<void> {
        await super.replay();
        const { unfinished } = this;
        if (unfinished !== null) {
          unfinished.parts = [...unfinished.parts, ...unfinished.parts.slice(0, 1)];
        }
      }
    },
    caughtBy: [COMPLETED, POINTS_COMPLETED],
  },
  'rewrites its journal on open': {
    Store: class extends JournalSnapshotStore {
      override async replay(): Promise<void> {
        await super.replay();
        const { lines } = this.disk;
        await this.process.cut(0);
        for (const line of lines) {
          await this.process.write(line);
        }
        await this.process.sync();
      }
    },
    caughtBy: [POINTS_TWICE],
  },
  'creates a new store in two writes': {
    Store: class extends JournalSnapshotStore {
      override async replay(): Promise<void> {
        if (this.disk.lines[0] === 'half a store') {
          throw new StorageError('half a store');
        }
        if (this.disk.lines.length === 0) {
          await this.process.write('half a store');
          await this.process.sync();
          await this.process.cut(0);
        }
        await super.replay();
      }
    },
    caughtBy: [POINTS_NEW_STORE],
  },
  'swallows a disk error': {
    Store: class extends JournalSnapshotStore {
      override async useDisk(operation: () => Promise<void>): Promise<void> {
        await operation().catch(() => {});
      }
    },
    caughtBy: [WRITE_ERROR, NOT_SYNCED, FULL, FAILED_LATE, SAYS_FULL],
  },
  'hides the cause of a write error': {
    Store: class extends JournalSnapshotStore {
      override async useDisk(operation: () => Promise<void>): Promise<void> {
        await operation().catch(() => {
          throw new StorageError('something went wrong');
        });
      }
    },
    caughtBy: [SAYS_FULL],
  },
  'reports a disk error as an identity mismatch': {
    Store: class extends JournalSnapshotStore {
      override async replay(): Promise<void> {
        await super.replay();
        await this.process.sync().catch(() => {
          throw new IdentityError('not the snapshots of this node');
        });
      }
    },
    caughtBy: [OPENED_AGAIN],
  },
  'ignores checksums': {
    Store: class extends JournalSnapshotStore {
      override decode(line: string): SnapshotRecord | null {
        try {
          return parseLine(line.slice(line.indexOf(' ') + 1));
        } catch {
          return super.decode(line);
        }
      }
      override takePublished(...[snapshot, begun]: Parameters<JournalSnapshotStore['takePublished']>): void {
        const bytes = new Uint8Array(Buffer.concat(begun?.parts ?? []));
        this.newest = { snapshot, bytes };
      }
    },
    caughtBy: [FLIPPED, CUT, DESCRIPTION_FLIPPED],
  },
  'invents a description when it is corrupt': {
    Store: class extends JournalSnapshotStore {
      override decode(line: string): SnapshotRecord | null {
        const isDescription = line.includes('"publish"');
        return super.decode(line) ?? (isDescription ? { type: 'publish', snapshot: sampleSnapshot(1).stored } : null);
      }
      override takePublished(...[snapshot, begun]: Parameters<JournalSnapshotStore['takePublished']>): void {
        super.takePublished(snapshot, begun);
        if (begun !== null && snapshot.meta.id === 'snapshot-1') {
          const { meta, codecId, parts } = begun;
          const bytes = new Uint8Array(Buffer.concat(parts));
          const made = {
            meta: { ...meta, lastTimeMs: 0 },
            sizeBytes: bytes.byteLength,
            checksum: crc32(bytes),
            codecId,
          };
          this.newest = { snapshot: made, bytes };
        }
      }
    },
    caughtBy: [DESCRIPTION_CUT],
  },
  'reports the expected checksum for corrupt resumed data': {
    Store: class extends JournalSnapshotStore {
      override makeWriter(meta: SnapshotMeta, codecId: string): JournalWriter {
        return new TrustingWriter(this, meta, codecId);
      }
      override decode(line: string): SnapshotRecord | null {
        return super.decode(line) ?? { type: 'chunk', bytes: new Uint8Array(100) };
      }
    },
    caughtBy: [UNFINISHED_FLIPPED],
  },
  'assumes that the lost half of an unfinished snapshot was written': {
    Store: class extends JournalSnapshotStore {
      override makeWriter(meta: SnapshotMeta, codecId: string): JournalWriter {
        return new TrustingWriter(this, meta, codecId);
      }
    },
    caughtBy: [UNFINISHED_CUT],
  },
  'has no lock': {
    Store: class extends JournalSnapshotStore {
      override lock(): void {}
    },
    caughtBy: ['rejects a second open of the same data, and keeps the first store working'],
  },
};

/** Records its offset, and trusts that record when reopened. */
class TrustingWriter extends JournalWriter {
  static readonly noted = new Map<string, { readonly offsetBytes: number; readonly bytes: Uint8Array }>();

  get #key(): string {
    return this.meta.id;
  }

  override get offsetBytes(): number {
    const noted = TrustingWriter.noted.get(this.#key);
    return this.parts.length > 0 && noted !== undefined ? noted.offsetBytes : super.offsetBytes;
  }

  override get checksum(): number {
    const noted = TrustingWriter.noted.get(this.#key);
    return this.parts.length > 0 && noted !== undefined ? crc32(noted.bytes) : super.checksum;
  }

  override async write(chunk: Uint8Array): Promise<void> {
    const before = this.parts.length === 0 ? undefined : TrustingWriter.noted.get(this.#key);
    const bytes = new Uint8Array(Buffer.concat([before?.bytes ?? new Uint8Array(0), chunk]));
    await super.write(chunk);
    TrustingWriter.noted.set(this.#key, { offsetBytes: bytes.byteLength, bytes });
  }
}
