/** The state on the disk, where it may be larger than memory. Needs the packages `lmdb` and `fs-native-extensions`. */
import type { LockOptions } from 'zlayer-consensus';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';
import type { Request, Response } from '../core/requests.ts';
import type { ReadTables } from '../core/tables.ts';
import {
  type Apply,
  CoordinationStateMachine,
  type TablesMachine,
} from '../state-machine/coordination-state-machine.ts';

export interface DiskStateOptions extends LockOptions {
  /** Of this state alone; made if need be. On a local disk. */
  readonly directory: string;
}

class DiskMachine extends LmdbStateMachine<Request, Response> implements TablesMachine {
  constructor({ directory, lockTimeoutMs, allowUnlocked }: DiskStateOptions, apply: Apply) {
    super({ directory, lockTimeoutMs, allowUnlocked, apply });
  }

  readTables<T>(read: (tables: ReadTables) => T): T {
    return this.read(read);
  }
}

export function diskStateMachine(options: DiskStateOptions): CoordinationStateMachine {
  return new CoordinationStateMachine((apply) => new DiskMachine(options, apply));
}
