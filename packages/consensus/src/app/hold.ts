/** Stores the hold of timers and effects (`base/work-hold.ts`) as a row, so that every snapshot and backup has it. */

import type { WorkHold } from '../base/work-hold.ts';
import type { ReadTables, Row, TableName, Tables } from './tables.ts';

interface HoldRow extends Row {
  readonly hold: WorkHold;
}

const HOLD: TableName<HoldRow> = 'hold';
const ROW_KEY = 'hold';

export function holdOf(tables: ReadTables): WorkHold | null {
  return tables.get(HOLD, ROW_KEY)?.hold ?? null;
}

/** Sets or ends the hold, unless it is permanent. Returns the previous one. */
export function setHold(tables: Tables, hold: WorkHold | null): WorkHold | null {
  const previous = holdOf(tables);
  if (previous === 'permanent') {
    return previous;
  }
  if (hold === null) {
    tables.remove(HOLD, ROW_KEY);
  } else {
    tables.put(HOLD, { key: ROW_KEY, dueMs: 0, hold });
  }
  return previous;
}
