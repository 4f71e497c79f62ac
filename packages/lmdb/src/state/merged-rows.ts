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
 * Rows in order, from sources in that order, the uppermost first. Each is read one row ahead and closed at the end, or
 * by `return`. If they begin with removed rows, `onSkipped` is told the last of those.
 */
export function* mergedRows(
  sources: readonly Iterator<RowChange, unknown>[],
  isReverse: boolean,
  onSkipped?: (key: RowKey) => void,
): Generator<Row, void> {
  try {
    const open: Source[] = sources.map((changes) => ({ changes, head: headOf(changes) }));
    let skipped: RowKey | null = null;
    let change = take(open, isReverse);
    for (; change?.[1] === null; change = take(open, isReverse)) {
      [skipped] = change;
    }
    if (skipped !== null) {
      onSkipped?.(skipped);
    }
    for (; change !== null; change = take(open, isReverse)) {
      const [key, value] = change;
      if (value !== null) {
        yield [key, value];
      }
    }
  } finally {
    for (const changes of sources) {
      changes.return?.();
    }
  }
}

/** The next change; all sources go on behind its key. */
function take(sources: readonly Source[], isReverse: boolean): RowChange | null {
  const first = firstOf(sources, isReverse);
  for (const source of sources) {
    if (first !== null && source.head?.[0] === first[0]) {
      source.head = headOf(source.changes);
    }
  }
  return first;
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
