/** Rows out of several layers as if they were one: what lies above hides what is below. */
import type { RowChange } from './sorted-changes.ts';
import type { RowKey } from './state-key.ts';

/** A row that is there. */
export type Row = readonly [key: RowKey, value: Uint8Array];

interface Source {
  readonly changes: Iterator<RowChange, unknown>;
  head: RowChange | null;
}

/**
 * Rows in order, from sources in that order, the uppermost first. Each is read no further than needed, and closed at the
 * end or by `return`. If they begin with removed rows, `onSkipped` is told the last of those.
 */
export function* mergedRows(
  sources: readonly Iterator<RowChange, unknown>[],
  isReverse: boolean,
  onSkipped?: (key: RowKey) => void,
): Generator<Row, void> {
  try {
    const open: Source[] = sources.map((changes) => ({ changes, head: headOf(changes) }));
    let skipped: RowKey | null = null;
    let change = firstOf(open, isReverse);
    for (; change?.[1] === null; change = firstBehind(change[0], open, isReverse)) {
      [skipped] = change;
    }
    if (skipped !== null) {
      onSkipped?.(skipped);
    }
    for (; change !== null; change = firstBehind(change[0], open, isReverse)) {
      if (change[1] !== null) {
        // A cast: it has a value.
        yield change as Row;
      }
    }
  } finally {
    for (const changes of sources) {
      changes.return?.();
    }
  }
}

/** All sources go on behind `key`, which is the first that they have. */
function firstBehind(key: RowKey, sources: readonly Source[], isReverse: boolean): RowChange | null {
  for (const source of sources) {
    if (source.head?.[0] === key) {
      source.head = headOf(source.changes);
    }
  }
  return firstOf(sources, isReverse);
}

function headOf(changes: Iterator<RowChange, unknown>): RowChange | null {
  const { done, value } = changes.next();
  return done === true ? null : value;
}

/** Of equal keys, that of the uppermost. */
function firstOf(sources: readonly Source[], isReverse: boolean): RowChange | null {
  let first: RowChange | null = null;
  for (const { head } of sources) {
    if (head === null) {
      continue;
    }
    if (first === null || (isReverse ? head[0] > first[0] : head[0] < first[0])) {
      first = head;
    }
  }
  return first;
}
