/**
 * Chooses the snapshot and the log segments of a backup from which a time or a position is restored. A `Span` is the
 * range of the log that one of these objects covers (chain.ts).
 */
import { CorruptionError } from 'zlayer-consensus';
import { positionOf } from '../replica/position-offset.ts';
import { Chain, type Objects, type Span, segmentsOf } from './chain.ts';
import type { Point, Segment, Snapshot } from './format.ts';

/** The last moment to restore. `Infinity` selects the end of the backup. */
export interface Target {
  readonly unit: 'time' | 'position';
  readonly value: number;
}

/** A log entry, with its time by the wall clock. */
export interface Moment {
  readonly position: number;
  readonly time: number;
}

export interface RecoveryPlan {
  readonly snapshot: Snapshot;
  /** The segments to apply, in log order. Each begins at or before the end of the previous segment. */
  readonly segments: readonly Segment[];
  /** The last moment to restore from the last segment. The earlier segments are applied whole. */
  readonly limit: Target;
  /** Returns the position and the time of an entry in the last segment, or of the snapshot if there is no segment. */
  readonly momentOf: (entry: Omit<Point, 'checksum'>) => Moment;
  /** True if the backup has nothing after the target. */
  readonly isLatest: boolean;
}

export const END: Target = { unit: 'time', value: Number.POSITIVE_INFINITY };

/** Returns the position and the wall clock time of an entry in `span`. */
export function momentIn({ snapshots }: Objects, span: Span, { index, timeMs }: Omit<Point, 'checksum'>): Moment {
  return { position: positionOf(index, snapshots[0]?.positionOffset ?? 0), time: timeMs + span.clockOffsetMs };
}

/**
 * @throws RangeError if the backup never covered the target
 * @throws CorruptionError if objects that it needs are missing
 */
export function planRecovery(objects: Objects, target: Target): RecoveryPlan {
  const chain = new Chain(objects);
  const valueAt = (span: Span, point: Point): number => momentIn(objects, span, point)[target.unit];
  const startOf = (span: Span) => valueAt(span, span.from);
  const endOf = (span: Span) => valueAt(span, span.to);
  const first = chain.periods[0]?.first;
  const last = chain.spans.at(-1);
  if (first === undefined || last === undefined) {
    throw new CorruptionError('the backup is incomplete: it has no complete snapshot');
  }
  const format = (value: number): string =>
    target.unit === 'time' ? new Date(value).toISOString() : `position ${value}`;
  if (target.unit === 'position' && target.value > endOf(last)) {
    throw new RangeError(`${format(target.value)} is after the end of the backup, ${format(endOf(last))}`);
  }
  const planFor = (span: Span | undefined, limit: Target): RecoveryPlan | undefined => {
    if (!span?.route) {
      return undefined;
    }
    return {
      snapshot: span.route.snapshot,
      segments: segmentsOf(span.route),
      limit,
      momentOf: (entry) => momentIn(objects, span, entry),
      isLatest: span === last && limit === END,
    };
  };
  const restorable = chain.spans.filter(({ route }) => route !== null);
  if (target.value >= endOf(last)) {
    return planFor(last, END) ?? throwGap(objects, chain, last);
  }
  // After a clock was set back, two spans can contain the same time. Use the later span, whose clock was corrected.
  const contains = (span: Span): boolean => startOf(span) <= target.value && target.value <= endOf(span);
  const containing = chain.spans.findLast(contains);
  if (containing !== undefined) {
    const span = restorable.findLast((each) => contains(each) && each.to.index >= containing.from.index);
    return planFor(span, target) ?? throwGap(objects, chain, containing);
  }
  const isBeforeOldest = restorable.every((span) => startOf(span) > target.value);
  if (isBeforeOldest) {
    throw new RangeError(`${format(target.value)} is before the oldest backup, which is at ${format(startOf(first))}`);
  }
  // The target lies between two spans. If their indexes are adjacent, the clock was only set forward and nothing is
  // missing, so restore up to the end of the earlier span.
  const next = chain.spans
    .filter((span) => startOf(span) > target.value)
    .reduce((best, span) => (startOf(span) < startOf(best) ? span : best));
  const previous = restorable.findLast((span) => span.to.index === next.from.index && endOf(span) <= target.value);
  return planFor(previous, END) ?? throwGap(objects, chain, next);
}

/** Throws an error that describes the gap in the backup which precedes or contains `span`. */
function throwGap(objects: Objects, { periods }: Chain, span: Span): never {
  const describe = (within: Span, point: Point): string => {
    const { time, position } = momentIn(objects, within, point);
    return `${new Date(time).toISOString()} (position ${position})`;
  };
  const before = periods.findLast(({ last }) => last.to.index < span.to.index)?.last;
  const lastIndexBefore = before?.to.index ?? -1;
  const after = periods.find(({ first }) => first.from.index > lastIndexBefore)?.first;
  const from = before === undefined ? 'its beginning' : describe(before, before.to);
  const to = after === undefined ? `its end, at or after ${describe(span, span.to)}` : describe(after, after.from);
  const gap = `has a gap from ${from} to ${to}; \`history\` shows what can be restored`;
  throw span.route === null
    ? new CorruptionError(`the backup is incomplete: it ${gap}`)
    : new RangeError(`the backup ${gap}`);
}
