/** Stores the keys in LMDB, where they may exceed memory. */

import type { LockOptions } from 'zlayer-consensus/storage/files';
import { checkOptions, FUNCTION, LOCK_OPTIONS, required, STRING } from 'zlayer-consensus/toolkit';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';
import type { Request, Response } from '../core/requests.ts';
import type { ReadTables } from '../core/tables.ts';
import { type Apply, CoordinationStateMachine, type TablesMachine } from './coordination-state-machine.ts';

/** Options of `diskStateMachine`. */
export interface DiskStateOptions extends LockOptions {
  /** A directory on a local disk that only this state machine uses. It is created if necessary. */
  readonly directory: string;
  /** Called after each write to disk with its duration in milliseconds, for metrics. It must not throw. */
  readonly onWrite?: ((durationMs: number) => void) | undefined;
}

class DiskMachine extends LmdbStateMachine<Request, Response> implements TablesMachine {
  constructor({ directory, lockTimeoutMs, allowUnlocked, onWrite }: DiskStateOptions, apply: Apply) {
    // The requests have limits of their own, and the end of a lease must never fail.
    super({ directory, lockTimeoutMs, allowUnlocked, onWrite, apply, maxChangeBytes: Number.POSITIVE_INFINITY });
  }

  readTables<T>(read: (tables: ReadTables) => T): T {
    return this.read((transaction) => read({ table: (name) => transaction.table(name), returnsCopies: true }));
  }
}

/** Creates a state machine that stores the keys on disk. Pass it to the node and then to `coordinate`. */
export function diskStateMachine(options: DiskStateOptions): CoordinationStateMachine {
  checkOptions('diskStateMachine', options, { ...LOCK_OPTIONS, directory: required(STRING), onWrite: FUNCTION });
  return new CoordinationStateMachine((apply) => new DiskMachine(options, apply));
}
