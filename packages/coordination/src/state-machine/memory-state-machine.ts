/** Stores the keys in memory. After a restart they are rebuilt from the snapshot and the log. */
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import type { Request, Response } from '../core/requests.ts';
import type { ReadTables } from '../core/tables.ts';
import { type Ports, SYSTEM_PORTS } from '../system/system-ports.ts';
import { type Apply, CoordinationStateMachine, type TablesMachine } from './coordination-state-machine.ts';
import { MemoryTables, type TableChunk } from './memory-tables.ts';

/** The clock and timers, which simulations replace. */
export type StatePorts = Pick<Ports, 'clock' | 'timers'>;

class MemoryMachine extends MemStateMachine<MemoryTables, Request, Response> implements TablesMachine {
  constructor(apply: Apply, { clock, timers }: StatePorts) {
    super({
      clock,
      timers,
      initialState: () => new MemoryTables(),
      apply,
      snapshot: (tables) => tables.chunks(),
      isSnapshotDetached: true,
      guardsQueries: false,
      // Safe: the snapshot's checksum was verified, so these are the chunks that a node wrote.
      restore: (chunks) => MemoryTables.from(chunks as AsyncIterable<TableChunk>),
    });
  }

  readTables<T>(read: (tables: ReadTables) => T): T {
    return read(this.state);
  }
}

/** Creates a state machine that stores the keys in memory. Pass it to the node and then to `coordinate`. */
export function memoryStateMachine(ports: StatePorts = SYSTEM_PORTS): CoordinationStateMachine {
  return new CoordinationStateMachine((apply) => new MemoryMachine(apply, ports), ports);
}
