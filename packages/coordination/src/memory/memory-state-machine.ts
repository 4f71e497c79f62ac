/** The state in memory: rebuilt from snapshot and log after a restart. */
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import type { Request, Response } from '../core/requests.ts';
import type { ReadTables } from '../core/tables.ts';
import {
  type Apply,
  CoordinationStateMachine,
  type TablesMachine,
} from '../state-machine/coordination-state-machine.ts';
import { type Ports, SYSTEM_PORTS } from '../system/system-ports.ts';
import { MemoryTables, type TablePart } from './memory-tables.ts';

/** Simulators bring their own. */
export type StatePorts = Pick<Ports, 'clock' | 'timers'>;

class MemoryMachine extends MemStateMachine<MemoryTables, Request, Response> implements TablesMachine {
  constructor(apply: Apply, { clock, timers }: StatePorts) {
    super({
      clock,
      timers,
      initialState: () => new MemoryTables(),
      apply,
      snapshot: (tables) => tables.parts(),
      isSnapshotDetached: true,
      // A cast: the bytes are those that a node made of the parts, or their checksum would not fit.
      restore: (parts) => MemoryTables.from(parts as AsyncIterable<TablePart>),
    });
  }

  readTables<T>(read: (tables: ReadTables) => T): T {
    return read(this.state);
  }
}

export function memoryStateMachine(ports: StatePorts = SYSTEM_PORTS): CoordinationStateMachine {
  return new CoordinationStateMachine((apply) => new MemoryMachine(apply, ports), ports);
}
