/** Log stores with bugs that only a disk error or corrupt data reveals, and the cases that catch each. */

import { CorruptionError, StorageError } from '../../../consensus/src/base/errors.ts';
import type { Entry } from '../../../consensus/src/core/entry.ts';
import { INITIAL_HARD_STATE } from '../../../consensus/src/core/hard-state.ts';
import type { JournalMutant } from './journal-crash-mutants.ts';
import { JournalLogStore, type JournalRecord } from './journal-log-store.ts';

const WRITE_ERROR = 'rejects all writes from a write error until it is reopened';
const NOT_SYNCED = 'rejects all writes from a sync error until it is reopened';
const FULL = 'rejects all writes from a disk-full error until it is reopened';
const OPENED_AGAIN = 'retains its data after a disk error during open';

const ENTRY_FLIPPED = 'reports a bit flip in an entry with its index';
const ENTRY_GONE = 'reports a missing entry with its index, instead of skipping it';
const FIRST_FLIPPED = 'reports a bit flip in the first entry with its index';
const LAST_FLIPPED = 'reports a bit flip in the last entry with its index, instead of truncating it';
const HARD_STATE_FLIPPED = 'reports a bit flip in the hard state, instead of using an older or empty one';
const HARD_STATE_GONE = 'reports a missing hard state, instead of using an older or empty one';
const IDENTITY_FLIPPED = 'reports a bit flip in the identity, instead of creating a new one';
const IDENTITY_GONE = 'reports a missing identity, instead of creating a new one';
const PURGED_FLIPPED = 'reports a bit flip in the last purged LogId';
const PURGED_GONE = 'reports a missing last purged LogId';

export const JOURNAL_FAULT_MUTANTS: Readonly<Record<string, JournalMutant>> = {
  'swallows a disk error': {
    Store: class extends JournalLogStore {
      override async persist(record: JournalRecord): Promise<void> {
        await super.persist(record).catch(() => {});
      }
    },
    caughtBy: [
      WRITE_ERROR,
      NOT_SYNCED,
      FULL,
      'reports a full disk in the error message',
      'retains the writes before a failed one, and rejects all writes queued after it',
      'can be created after a disk error during the first attempt',
    ],
  },
  'continues after a disk error': {
    Store: class extends JournalLogStore {
      override async persist(record: JournalRecord): Promise<void> {
        try {
          await super.persist(record);
        } finally {
          this.hasFailed = false;
        }
      }
    },
    caughtBy: [
      WRITE_ERROR,
      NOT_SYNCED,
      'retains the writes before a failed one, and rejects all writes queued after it',
    ],
  },
  'retries a failed sync': {
    Store: class extends JournalLogStore {
      override async persist(record: JournalRecord): Promise<void> {
        await this.write(record);
        await this.process.sync().catch(() => this.process.sync());
      }
    },
    caughtBy: [NOT_SYNCED],
  },
  'hides the cause of a write error': {
    Store: class extends JournalLogStore {
      override async persist(record: JournalRecord): Promise<void> {
        await super.persist(record).catch(() => {
          throw new StorageError('something went wrong');
        });
      }
    },
    caughtBy: ['reports a full disk in the error message'],
  },
  'reports a disk error as corruption': {
    Store: class extends JournalLogStore {
      override async settle(): Promise<void> {
        await this.process.sync().catch((error: unknown) => {
          throw new CorruptionError('cannot be opened', error);
        });
      }
    },
    caughtBy: [OPENED_AGAIN],
  },
  'leaves a partial store behind when creation fails': {
    Store: class extends JournalLogStore {
      override async cutTail(position: number): Promise<void> {
        if (position === 0) {
          this.onCorruptLine(position, 'is not an identity');
        }
        await super.cutTail(position);
      }
    },
    caughtBy: ['can be created after a disk error during the first attempt'],
  },
  'ignores checksums': {
    Store: class extends JournalLogStore {
      override decode(line: string): ReturnType<JournalLogStore['decode']> {
        const found = super.decode(line);
        // A corrupt record either decodes to something else or does not decode.
        return found ?? { seq: this.seq, record: { type: 'close' } };
      }
    },
    caughtBy: [ENTRY_FLIPPED, FIRST_FLIPPED, LAST_FLIPPED, HARD_STATE_FLIPPED, IDENTITY_FLIPPED, PURGED_FLIPPED],
  },
  'treats the first corrupt record as the end of the log': {
    Store: class extends JournalLogStore {
      override onCorruptLine(position: number): void {
        this.disk.lines.length = position;
        this.disk.durableCount = position;
      }
    },
    caughtBy: [
      ENTRY_FLIPPED,
      ENTRY_GONE,
      FIRST_FLIPPED,
      LAST_FLIPPED,
      HARD_STATE_FLIPPED,
      HARD_STATE_GONE,
      IDENTITY_GONE,
      PURGED_FLIPPED,
      PURGED_GONE,
    ],
  },
  'does not notice missing records': {
    Store: class extends JournalLogStore {
      override onCorruptLine(position: number, problem: string): void {
        if (problem === 'is corrupt') {
          super.onCorruptLine(position, problem);
        }
      }
    },
    caughtBy: [HARD_STATE_GONE, IDENTITY_GONE, PURGED_GONE, ENTRY_GONE],
  },
  'does not report which entry is corrupt': {
    Store: class extends JournalLogStore {
      override onCorruptLine(): void {
        throw new CorruptionError('journal: something is corrupt');
      }
    },
    caughtBy: [ENTRY_FLIPPED, ENTRY_GONE, FIRST_FLIPPED, LAST_FLIPPED],
  },
  'does not report which file is corrupt': {
    Store: class extends JournalLogStore {
      override onCorruptLine(): void {
        throw new CorruptionError(`entry ${this.lastLogId().index + 1} is corrupt`);
      }
    },
    caughtBy: [ENTRY_FLIPPED, HARD_STATE_FLIPPED, IDENTITY_FLIPPED, PURGED_FLIPPED],
  },
  'replaces a corrupt hard state with a default': {
    Store: class extends JournalLogStore {
      override onCorruptLine(position: number, problem: string): void {
        if (!this.disk.lines[position]?.includes('"hard-state"')) {
          super.onCorruptLine(position, problem);
        }
        this.hardState = INITIAL_HARD_STATE;
        this.seq += 1;
      }
    },
    caughtBy: [HARD_STATE_FLIPPED],
  },
  'skips a corrupt entry': {
    Store: class extends JournalLogStore {
      override async take(record: JournalRecord): Promise<void> {
        await super.take(record.type === 'append' ? { type: 'append', entries: this.#fit(record.entries) } : record);
      }
      override onCorruptLine(): void {
        this.seq += 1;
      }
      /** Renumbers entries to close the gap. */
      #fit(entries: readonly Entry[]): readonly Entry[] {
        const { term, index } = this.lastLogId();
        return entries.map((entry, position) => ({
          ...entry,
          logId: { term: Math.max(term, entry.logId.term), index: index + 1 + position },
        }));
      }
    },
    caughtBy: [ENTRY_FLIPPED, FIRST_FLIPPED],
  },
};
