/** Log stores with bugs that only a crash or a second open reveals, and the cases that catch each. */

import type { LogStoreOpenOptions, LogStoreState } from '../../../consensus/src/base/ports/log-store.ts';
import type { HardState } from '../../../consensus/src/core/hard-state.ts';
import { JournalLogStore, type JournalRecord } from './journal-log-store.ts';
import type { PlainProcess } from './plain-disk.ts';
import { encodeLine } from './plain-disk.ts';

export interface JournalMutant {
  readonly Store: new (process: PlainProcess) => JournalLogStore;
  readonly caughtBy: readonly string[];
}

const ACKNOWLEDGED = 'retains every acknowledged write after a crash';
const IN_ORDER = 'retains the acknowledged writes and a prefix of the later ones after a crash';
const AGAIN = 'retains the recovered data after a second crash';
const HISTORY = 'retains acknowledged writes, in order, in random histories with crashes';
const POINT_HISTORY = 'retains acknowledged writes, in order, in random histories with crashes at any disk operation';
const POINTS_ONE_BY_ONE = 'retains acknowledged sequential writes after a crash at any disk operation';
const POINTS_AT_ONCE = 'retains acknowledged concurrent writes after a crash at any disk operation';
const POINTS_NEW_STORE = 'can be opened after a crash at any disk operation of the first open';
const POINTS_REOPENED = 'loses nothing in a crash at any disk operation of a reopen';

/** Writes a record without syncing it. It becomes durable with the next sync. */
function lazily(isLazy: (record: JournalRecord) => boolean): JournalMutant['Store'] {
  return class extends JournalLogStore {
    override async persist(record: JournalRecord): Promise<void> {
      if (isLazy(record)) {
        await this.write(record);
      } else {
        await super.persist(record);
      }
    }
  };
}

export const JOURNAL_CRASH_MUTANTS: Readonly<Record<string, JournalMutant>> = {
  'acknowledges before it syncs': {
    Store: lazily(() => true),
    caughtBy: [
      ACKNOWLEDGED,
      IN_ORDER,
      HISTORY,
      POINT_HISTORY,
      POINTS_ONE_BY_ONE,
      POINTS_AT_ONCE,
      'accepts further writes after crash recovery',
    ],
  },
  'does not sync the identity of a new store': {
    Store: lazily(({ type }) => type === 'identity'),
    caughtBy: ['retains the identity from the first open after a crash', POINTS_NEW_STORE],
  },
  'does not sync a purge': {
    Store: lazily(({ type }) => type === 'purge'),
    caughtBy: [ACKNOWLEDGED, HISTORY, POINTS_ONE_BY_ONE],
  },
  'does not sync large writes': {
    Store: lazily((record) => encodeLine(record).length > 1_000_000),
    caughtBy: ['retains an acknowledged 16 MiB entry after a crash'],
  },
  'writes the hard state after later entries': {
    Store: class extends JournalLogStore {
      #waiting: HardState | null = null;
      override saveHardState(hardState: HardState): Promise<void> {
        this.#waiting = hardState;
        return Promise.resolve();
      }
      override async run(record: JournalRecord): Promise<void> {
        await super.run(record);
        const hardState = this.#waiting;
        this.#waiting = null;
        if (hardState !== null) {
          await super.run({ type: 'hard-state', hardState });
        }
      }
    },
    caughtBy: ['never recovers an entry without the hard state saved before it', ACKNOWLEDGED],
  },
  'writes the hard state separately, without waiting for earlier entries': {
    Store: class extends JournalLogStore {
      override saveHardState(hardState: HardState): Promise<void> {
        return this.run({ type: 'hard-state', hardState });
      }
      override async run(record: JournalRecord): Promise<void> {
        if (record.type !== 'hard-state') {
          await new Promise((resolve) => setImmediate(resolve));
        }
        await super.run(record);
      }
    },
    caughtBy: ['never recovers a vote without the entries appended before it', 'resolves writes in call order'],
  },
  'writes a batch entry by entry': {
    Store: class extends JournalLogStore {
      override async write(record: JournalRecord): Promise<void> {
        if (record.type !== 'append') {
          return await super.write(record);
        }
        for (const entry of record.entries) {
          await super.write({ type: 'append', entries: [entry] });
        }
      }
    },
    caughtBy: ['recovers a batch completely or not at all after a crash', POINT_HISTORY],
  },
  'rewrites its journal on close': {
    Store: class extends JournalLogStore {
      override async finish(): Promise<void> {
        const { disk } = this;
        if (this.isOpen) {
          const lines = disk.lines;
          await this.process.cut(0);
          for (const line of lines) {
            await this.process.write(line);
          }
          await this.process.sync();
        }
        await super.finish();
      }
    },
    caughtBy: ['loses nothing in a crash during close', POINTS_ONE_BY_ONE],
  },
  'appends after a torn line': {
    Store: class extends JournalLogStore {
      override async cutTail(): Promise<void> {}
    },
    caughtBy: [HISTORY, POINT_HISTORY],
  },
  'returns recovered data before syncing it': {
    Store: class extends JournalLogStore {
      override async settle(): Promise<void> {}
    },
    caughtBy: [AGAIN, POINT_HISTORY],
  },
  'treats a torn line as corruption': {
    Store: class extends JournalLogStore {
      override async cutTail(position: number): Promise<void> {
        this.onCorruptLine(position, 'is corrupt');
      }
    },
    caughtBy: [HISTORY, POINTS_AT_ONCE],
  },
  'misreads sequence numbers after a crash': {
    Store: class extends JournalLogStore {
      override async replay(): Promise<void> {
        await super.replay();
        const last = this.decode(this.disk.lines.at(-1) ?? '')?.record.type;
        if (last !== undefined && last !== 'close') {
          this.seq += 1;
        }
      }
    },
    caughtBy: ['accepts further writes after crash recovery'],
  },
  'rewrites its journal on open': {
    Store: class extends JournalLogStore {
      override async replay(): Promise<void> {
        await super.replay();
        const lines = this.disk.lines;
        await this.process.cut(0);
        for (const line of lines) {
          await this.process.write(line);
        }
        await this.process.sync();
      }
    },
    caughtBy: [POINTS_REOPENED],
  },
  'writes the identity of a new store in two parts': {
    Store: class extends JournalLogStore {
      override async open(options: LogStoreOpenOptions): Promise<LogStoreState> {
        if (this.disk.lines.length === 0) {
          await this.process.write('the first part');
          await this.process.write('the second part');
          await this.process.sync();
          await this.process.cut(0);
        }
        return await super.open(options);
      }
    },
    caughtBy: [POINTS_NEW_STORE],
  },
  'has no lock': {
    Store: class extends JournalLogStore {
      override lock(): void {}
    },
    caughtBy: ['rejects a second open of the same data, and keeps the first store working'],
  },
  'lets a rejected second open retain the lock': {
    Store: class extends JournalLogStore {
      override lock(): void {
        const { owner } = this.disk;
        this.disk.owner = this.process;
        if (owner !== null) {
          super.lock();
        }
      }
      override unlock(): void {
        if (this.isOpen || this.isClosing) {
          super.unlock();
        }
      }
    },
    caughtBy: ['can be reopened after a second open was rejected'],
  },
};
