/** A state machine that journals to a `PlainDisk`. Tests override individual steps to inject bugs. */

import { MemStateMachine } from '../../../consensus/src/adapters/storage/memory/index.ts';
import { StorageError } from '../../../consensus/src/base/errors.ts';
import type { StoreIdentity } from '../../../consensus/src/base/ports/log-store.ts';
import type {
  AppliedState,
  Command,
  Commands,
  StateMachine,
  StateSnapshot,
} from '../../../consensus/src/base/ports/state-machine.ts';
import { checkStoreOwner, storeName } from '../../../consensus/src/base/storage/store-identity.ts';
import { NO_LOG_ID } from '../../../consensus/src/core/ids.ts';
import { NO_MEMBERSHIP } from '../../../consensus/src/core/membership/membership.ts';
import type { SnapshotMeta } from '../../../consensus/src/core/message.ts';
import { collect } from '../../src/conformance/snapshot-store/context.ts';
import { inChunks, type StateMachineFixture } from '../../src/conformance/state-machine/context.ts';
import { decodeLine, encodeLine, type PlainDisk, type PlainProcess, plainFixture } from './plain-disk.ts';

export interface Put {
  readonly key: string;
  readonly value: number;
}

type PutCommands = Commands<Put, number | null>;

export type StateRecord =
  | { readonly type: 'apply'; readonly commands: readonly Command<Put>[]; readonly applied: AppliedState }
  | { readonly type: 'restore'; readonly meta: SnapshotMeta; readonly codecId: string; readonly bytes: Uint8Array };

/** Writes one line per batch or restored snapshot, and syncs each line before the next. */
export class JournalStateMachine implements StateMachine<Put, number | null> {
  readonly isDurable: boolean = true;
  readonly process: PlainProcess;
  machine: MemStateMachine<Map<string, number>, Put, number | null> = newMachine();
  applied: AppliedState = { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  isOpen = false;
  tail: Promise<unknown> = Promise.resolve();
  hasFailed = false;

  constructor(process: PlainProcess) {
    this.process = process;
  }

  get disk(): PlainDisk {
    return this.process.disk;
  }

  async open(identity: StoreIdentity): Promise<AppliedState> {
    this.lock();
    try {
      this.disk.logOwner ??= storeName(identity);
      checkStoreOwner(this.disk.logOwner, identity, 'the journal');
      this.isOpen = true;
      await this.machine.open();
      await this.replay();
      // Recovered data must be durable, but the previous process may have been killed before it synced.
      await this.useDisk(() => this.process.sync());
      return this.applied;
    } catch (error) {
      this.unlock();
      throw error;
    }
  }

  apply(commands: PutCommands): Promise<void> {
    return this.inTurn(async () => {
      const taken: Command<Put>[] = [];
      for (let command = commands.next(); command !== null; command = commands.next()) {
        taken.push(command);
      }
      const { applied } = commands;
      await this.persist({ type: 'apply', commands: taken, applied });
      await this.execute(taken, applied, (response) => commands.respond(response));
    });
  }

  async execute(
    commands: readonly Command<Put>[],
    applied: AppliedState,
    respond: PutCommands['respond'],
  ): Promise<void> {
    const left = [...commands];
    await this.machine.apply({
      next: () => left.shift() ?? null,
      respond,
      applied,
      changedRecords: () => [],
      reportDifference: () => undefined,
    });
    this.applied = applied;
  }

  snapshot(applied: AppliedState): Promise<StateSnapshot> {
    return this.machine.snapshot(applied);
  }

  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.inTurn(async () => {
      const bytes = await collect(chunks);
      // Restore into a scratch state machine first, so that an invalid snapshot does not reach the journal.
      const aside = newMachine();
      await aside.open();
      await aside.restore(meta, codecId, inChunks(bytes, 65_536));
      await this.persist({ type: 'restore', meta, codecId, bytes });
      await this.machine.restore(meta, codecId, inChunks(bytes, 65_536));
    });
  }

  async close(): Promise<void> {
    await this.tail;
    await this.machine.close();
    this.isOpen = false;
    this.unlock();
  }

  inTurn<Result>(run: () => Promise<Result>): Promise<Result> {
    const result = this.tail.then(() => {
      if (!this.isOpen) {
        throw new StorageError('closed');
      }
      return run();
    });
    this.tail = result.catch(() => {});
    return result;
  }

  async persist(record: StateRecord): Promise<void> {
    await this.useDisk(async () => {
      await this.process.write(encodeLine(record));
      await this.process.sync();
    });
  }

  async useDisk(operation: () => Promise<void>): Promise<void> {
    if (this.hasFailed) {
      throw new StorageError('an earlier write failed');
    }
    try {
      await operation();
    } catch (error) {
      this.hasFailed = true;
      throw new StorageError('the journal could not be written', error);
    }
  }

  async replay(): Promise<void> {
    const { lines } = this.disk;
    for (const [position, line] of lines.entries()) {
      const record = decodeLine<StateRecord>(line);
      if (record === null) {
        await this.process.cut(position);
      } else {
        await this.take(record);
      }
    }
  }

  async take(record: StateRecord): Promise<void> {
    if (record.type === 'apply') {
      await this.execute(record.commands, record.applied, () => undefined);
    } else {
      await this.machine.restore(record.meta, record.codecId, inChunks(record.bytes, 65_536));
      const { lastLogId: lastApplied, lastTimeMs, membership } = record.meta;
      this.applied = { lastApplied, lastTimeMs, membership };
    }
  }

  lock(): void {
    if (this.disk.owner !== null) {
      throw new StorageError('the journal is open already');
    }
    this.disk.owner = this.process;
  }

  unlock(): void {
    if (this.disk.owner === this.process) {
      this.disk.owner = null;
    }
  }
}

function newMachine(): MemStateMachine<Map<string, number>, Put, number | null> {
  return new MemStateMachine({
    initialState: () => new Map(),
    apply: (state, { key, value }) => {
      if (key === 'fail') {
        throw new Error('fails');
      }
      const before = state.get(key) ?? null;
      state.set(key, value);
      return before;
    },
  });
}

/** A fixture for these state machines, with every capability. */
export function journalStateFixture(
  Machine: new (process: PlainProcess) => JournalStateMachine,
): StateMachineFixture<Put, number | null> {
  let current: JournalStateMachine | null = null;
  const fixture = plainFixture((process) => {
    current = new Machine(process);
    return current;
  });
  return { ...fixture, readState: () => current?.machine.state };
}
