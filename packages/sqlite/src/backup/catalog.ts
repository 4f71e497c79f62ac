/** Finds out what a store contains, from the names of its objects, and deletes what has expired. */
import {
  comparePoints,
  type Point,
  parseSegmentKey,
  parseSnapshotKey,
  pointInKey,
  type Segment,
  type Snapshot,
} from './format.ts';
import type { BackupStore } from './store.ts';

const DELETE_KEYS_MAX = 1000;

/** A generation that has at least one complete snapshot. See format.ts. */
export interface Generation {
  readonly name: string;
  readonly clusterId: string;
  /** Oldest first. */
  readonly snapshots: readonly Snapshot[];
  readonly oldest: Snapshot;
  readonly newest: Snapshot;
  /** The point after which the next segment begins. */
  readonly logEnd: Point;
  /** The latest point that can be restored. A snapshot may be stored before the segments that precede it. */
  readonly end: Point;
}

export interface Scope {
  readonly store: BackupStore;
  /** Default: all clusters. */
  readonly clusterId?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Returns the generations. Those of one cluster are ordered by their ends. */
export async function readGenerations(scope: Scope): Promise<readonly Generation[]> {
  const generations: Generation[] = [];
  for (const [name, snapshots] of Map.groupBy(await readSnapshots(scope), ({ generation }) => generation)) {
    const [oldest, newest] = [snapshots[0], snapshots.at(-1)];
    if (oldest !== undefined && newest !== undefined) {
      const segments = listSegments(scope, name);
      const logEnd = laterOf(oldest.point, (await segments.next()).value?.point ?? oldest.point);
      await segments.return(undefined);
      const clusterId = name.slice(0, name.indexOf('/'));
      generations.push({ name, clusterId, snapshots, oldest, newest, logEnd, end: laterOf(logEnd, newest.point) });
    }
  }
  return generations.sort((left, right) => comparePoints(left.end, right.end));
}

/** Yields the segments of a generation, newest first. */
export async function* listSegments({ store, signal }: Scope, generation: string): AsyncGenerator<Segment, undefined> {
  for await (const key of store.list(`log/${generation}/`, signal)) {
    const segment = parseSegmentKey(key);
    if (segment !== null) {
      yield segment;
    }
  }
}

/**
 * Deletes the objects of one cluster that are not needed to restore `timeMs` or any later time. It deletes only what
 * precedes a complete snapshot, so even a deposed leader can call it safely.
 */
export async function deleteBefore(scope: Scope & { readonly clusterId: string }, timeMs: number): Promise<void> {
  const { store, clusterId, signal } = scope;
  const kept = firstNeededPoint(await readGenerations(scope), timeMs);
  if (kept === undefined) {
    return;
  }
  // Snapshots go first, so that an interruption leaves none that lacks its parts or segments.
  for (const kind of ['snapshots', 'pages', 'log']) {
    const expired: string[] = [];
    for await (const key of store.list(`${kind}/${clusterId}/`, signal)) {
      const point = pointInKey(key);
      if (point !== null && comparePoints(point, kept) < 0) {
        expired.push(key);
      }
    }
    while (expired.length > 0) {
      signal?.throwIfAborted();
      await store.delete(expired.splice(-DELETE_KEYS_MAX), signal);
    }
  }
}

/**
 * Returns the newest snapshot up to `timeMs`. Generations can overlap, and segments are useless without a snapshot of
 * their own generation, so one that continues beyond that snapshot keeps its older one.
 */
function firstNeededPoint(generations: readonly Generation[], timeMs: number): Point | undefined {
  const candidates = generations
    .flatMap(({ snapshots, end }) => {
      const start = snapshots.findLast(({ point }) => point.timeMs <= timeMs)?.point;
      return start === undefined ? [] : [{ start, end }];
    })
    .sort((left, right) => comparePoints(left.start, right.start));
  const newest = candidates.at(-1)?.start;
  return newest && candidates.find(({ end }) => comparePoints(end, newest) >= 0)?.start;
}

async function readSnapshots({ store, clusterId, signal }: Scope): Promise<readonly Snapshot[]> {
  const snapshots: Snapshot[] = [];
  for await (const key of store.list(clusterId === undefined ? 'snapshots/' : `snapshots/${clusterId}/`, signal)) {
    const snapshot = parseSnapshotKey(key);
    if (snapshot !== null) {
      snapshots.push(snapshot);
    }
  }
  return snapshots.sort((left, right) => comparePoints(left.point, right.point));
}

export function laterOf(left: Point, right: Point): Point {
  return comparePoints(left, right) < 0 ? right : left;
}
