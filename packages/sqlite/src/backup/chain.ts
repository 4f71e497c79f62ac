/**
 * Works out from the names of a cluster's backup objects which states of the database can be restored. A backup
 * consists of *snapshots* of the database and *segments* of the log (format.ts).
 *
 * A state can be restored if it has a complete snapshot, or if a segment leads to it from a restorable state. A segment
 * must begin at exactly the index and checksum of that state. So a chain never joins two different histories, and the
 * order in which objects are listed does not matter.
 *
 * The exception is a segment that begins in the middle of a merged segment (merge.ts). The checksum at its beginning
 * cannot be compared, because the name of a merged segment has only the first and the last checksum. A restore uses
 * only the part of that segment that comes after the merged segment, and verifies that this part fits.
 */
import { isMerged, type Point, type Segment, type Snapshot, segmentKey, snapshotKey } from './format.ts';

export interface Objects {
  readonly snapshots: readonly Snapshot[];
  readonly segments: readonly Segment[];
  /**
   * The keys of the incomplete snapshots and corrupt objects. They remain in the lists above, so that the gaps they
   * leave can be reported.
   */
  readonly unusable: ReadonlySet<string>;
}

/** The states that one object covers. For a snapshot, `from` and `to` are equal. */
export interface Span {
  readonly from: Point;
  readonly to: Point;
  readonly clockOffsetMs: number;
  /** How to restore the span's states, or null if they cannot be restored. */
  readonly route: Route | null;
}

/**
 * The objects that restore a state: a snapshot and the segments after it. The segments form a linked list that starts
 * with the last segment.
 */
export interface Route {
  readonly snapshot: Snapshot;
  readonly last: { readonly segment: Segment; readonly before: Route } | null;
}

/** A range of the log in which every state can be restored. */
export interface Period {
  readonly first: Span;
  readonly last: Span;
}

export class Chain {
  /** The spans of all objects, ordered by their end. Among spans with the same end, the restorable spans come last. */
  readonly spans: readonly Span[];

  constructor({ snapshots, segments, unusable }: Objects) {
    const routes = new Map<string, Route>();
    const spans: Span[] = [];
    for (const snapshot of snapshots) {
      const route = unusable.has(snapshotKey(snapshot)) ? null : { snapshot, last: null };
      spans.push({ from: snapshot.point, to: snapshot.point, clockOffsetMs: snapshot.clockOffsetMs, route });
      if (route !== null) {
        routes.set(nameOf(snapshot.point), route);
      }
    }
    /** The furthest end of a merged segment that can be restored. */
    let mergedTo: Point | null = null;
    for (const segment of segments.toSorted((left, right) => left.from.index - right.from.index)) {
      const from = routes.has(nameOf(segment.from)) ? segment.from : startWithin(segment, mergedTo);
      // The size is checked first, because building the key of every segment is slow.
      const isUnusable = unusable.size > 0 && unusable.has(segmentKey(segment));
      const before = isUnusable ? undefined : routes.get(nameOf(from));
      const route = before === undefined ? null : { snapshot: before.snapshot, last: { segment, before } };
      spans.push({ from, to: segment.to, clockOffsetMs: segment.clockOffsetMs, route });
      if (route === null) {
        continue;
      }
      const mergedToIndex: number = mergedTo?.index ?? -1;
      if (isMerged(segment) && segment.to.index > mergedToIndex) {
        mergedTo = segment.to;
      }
      const knownRoute = routes.get(nameOf(segment.to)) ?? null;
      if (snapshotIndexOf(route) > snapshotIndexOf(knownRoute)) {
        routes.set(nameOf(segment.to), route);
      }
    }
    // Among spans with the same end, put the route from the latest snapshot last, because it is the shortest.
    this.spans = spans.sort(
      (left, right) => left.to.index - right.to.index || snapshotIndexOf(left.route) - snapshotIndexOf(right.route),
    );
  }

  /** The last span that can be restored. */
  get end(): Span | undefined {
    return this.spans.findLast(({ route }) => route !== null);
  }

  /** The periods that can be restored, oldest first. */
  get periods(): readonly Period[] {
    const periods: Period[] = [];
    const spans = this.spans.filter(({ route }) => route !== null);
    for (const span of spans.sort((left, right) => left.from.index - right.from.index)) {
      const period = periods.at(-1);
      if (period === undefined || span.from.index > period.last.to.index) {
        periods.push({ first: span, last: span });
      } else if (span.to.index > period.last.to.index) {
        periods[periods.length - 1] = { first: period.first, last: span };
      }
    }
    return periods;
  }
}

/** Returns the segments of a route, in log order. */
export function segmentsOf(route: Route): readonly Segment[] {
  const segments: Segment[] = [];
  let rest = route;
  while (rest.last !== null) {
    segments.push(rest.last.segment);
    rest = rest.last.before;
  }
  return segments.reverse();
}

/** Returns `point` if it lies within the segment, and otherwise the beginning of the segment. */
function startWithin({ from, to }: Segment, point: Point | null): Point {
  const isWithin = point !== null && from.index < point.index && point.index < to.index;
  return isWithin ? point : from;
}

function snapshotIndexOf(route: Route | null): number {
  return route?.snapshot.point.index ?? -1;
}

function nameOf({ index, checksum }: Point): string {
  return `${index}-${checksum}`;
}
