/** The table of the report: one row for each kind of fault. */
import type { FaultName } from '../nemesis/fault.ts';
import { countIn, type EndedCall, longestGapMs, percentilesOf, type Span, successGaps } from './availability.ts';
import type { NemesisRow, ReportedFault } from './result.ts';

/** The time after the end of a fault that is still attributed to it. */
const AFTERMATH_MS = 1000;

export interface RowsOptions {
  readonly calls: readonly EndedCall[];
  readonly whole: Span;
  readonly faults: readonly ReportedFault[];
  readonly nemeses: readonly FaultName[];
}

/** Returns one row of the report per nemesis, followed by a row for the periods without faults. */
export function nemesisRows({ calls, whole, faults, nemeses }: RowsOptions): readonly NemesisRow[] {
  const gaps = successGaps(calls, whole);
  const rowOf = (nemesis: FaultName | 'none', spans: readonly Span[]): NemesisRow => {
    const gapsMs = spans.map((span) => longestGapMs(gaps, span));
    return { nemesis, intervals: spans.length, counts: countIn(calls, spans), gapsMs, gaps: percentilesOf(gapsMs) };
  };
  const affected = faults.map(({ nemesis, startMs, endMs }) => ({ nemesis, startMs, endMs: endMs + AFTERMATH_MS }));
  return [
    ...nemeses.map((nemesis) =>
      rowOf(
        nemesis,
        affected.filter((fault) => fault.nemesis === nemesis),
      ),
    ),
    rowOf('none', quietSpans(affected, whole)),
  ];
}

/** Returns the parts of `whole` that no span covers. */
export function quietSpans(spans: readonly Span[], whole: Span): readonly Span[] {
  const quiet: Span[] = [];
  let fromMs = whole.startMs;
  for (const { startMs, endMs } of spans.toSorted((a, b) => a.startMs - b.startMs)) {
    if (startMs > fromMs) {
      quiet.push({ startMs: fromMs, endMs: startMs });
    }
    fromMs = Math.max(fromMs, endMs);
  }
  if (fromMs < whole.endMs) {
    quiet.push({ startMs: fromMs, endMs: whole.endMs });
  }
  return quiet;
}
