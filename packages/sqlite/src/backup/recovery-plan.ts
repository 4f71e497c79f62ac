/** Chooses the snapshot and the segments from which a time or a position is restored. */
import { CorruptionError } from 'zlayer-consensus';
import { positionOf } from '../import/position-offset.ts';
import { type Generation, listSegments, readGenerations, type Scope } from './catalog.ts';
import { comparePoints, type Point, type Segment, type Snapshot } from './format.ts';

/** The last moment to restore. `Infinity` selects the end of the backup. */
export interface Target {
  readonly unit: 'time' | 'position';
  readonly value: number;
}

export interface RecoveryPlan {
  readonly generation: Generation;
  readonly snapshot: Snapshot;
  /** In log order. They may overlap, and the last one may extend beyond the target. */
  readonly segments: readonly Segment[];
  /** True if the backup has nothing after the target. */
  readonly isLatest: boolean;
}

/** Returns an entry's time or position, whichever the target is. */
export function measure({ unit }: Target, { oldest }: Generation, point: Omit<Point, 'term'>): number {
  return unit === 'time' ? point.timeMs : positionOf(point.index, oldest.offset);
}

/**
 * @throws RangeError if the store does not cover the target, or several clusters do
 * @throws CorruptionError if segments are missing
 */
export async function planRecovery(scope: Scope, target: Target): Promise<RecoveryPlan> {
  const { generation, isLatest } = chooseGeneration(await readGenerations(scope), target);
  const valueAt = (point: Point): number => measure(target, generation, point);
  const snapshot = generation.snapshots.findLast(({ point }) => valueAt(point) <= target.value) ?? generation.oldest;
  const found: Segment[] = [];
  for await (const segment of listSegments(scope, generation.name)) {
    if (segment.point.index <= snapshot.point.index) {
      break;
    }
    found.push(segment);
  }
  const segments: Segment[] = [];
  let reached = snapshot.point;
  // Later entries can have the same time, but not the same position.
  const isReached = (): boolean => valueAt(reached) >= target.value + (target.unit === 'time' ? 1 : 0);
  for (const segment of found.sort((left, right) => left.afterIndex - right.afterIndex)) {
    if (!isReached() && segment.afterIndex <= reached.index && segment.point.index > reached.index) {
      segments.push(segment);
      reached = segment.point;
    }
  }
  if (!isReached() && reached.index < generation.end.index) {
    const position = positionOf(reached.index, snapshot.offset);
    throw new CorruptionError(
      `the backup is incomplete: log/${generation.name} lacks the entries after ${formatTime(reached.timeMs)}; ` +
        `it can be restored up to position ${position}`,
    );
  }
  return { generation, snapshot, segments, isLatest };
}

function chooseGeneration(all: readonly Generation[], target: Target): Pick<RecoveryPlan, 'generation' | 'isLatest'> {
  const startOf = (generation: Generation): number => measure(target, generation, generation.oldest.point);
  const endOf = (generation: Generation): number => measure(target, generation, generation.end);
  const format = (value: number): string => (target.unit === 'time' ? formatTime(value) : `position ${value}`);
  const begun = all.filter((generation) => startOf(generation) <= target.value);
  const covering = begun.filter((generation) => endOf(generation) >= target.value);
  const candidates = covering.length > 0 ? covering : begun;
  const generation = candidates.at(-1);
  if (generation === undefined) {
    throw new RangeError(
      all.length === 0
        ? 'no backup was found: check the location of the store, and the cluster ID if you gave one'
        : `${format(target.value)} is before the oldest backup, which is at ${format(Math.min(...all.map(startOf)))}`,
    );
  }
  // The newest cluster may be one that was started empty by mistake, so it is not chosen by default.
  const clusterIds = new Set(candidates.map(({ clusterId }) => clusterId));
  if (clusterIds.size > 1) {
    const ranges = candidates.map((each) => `${each.clusterId} (${format(startOf(each))} to ${format(endOf(each))})`);
    throw new RangeError(`the store has backups of several clusters; choose one by its ID: ${ranges.join(', ')}`);
  }
  const later = all.slice(all.indexOf(generation) + 1).filter(({ clusterId }) => clusterId === generation.clusterId);
  const [next] = later.sort((left, right) => comparePoints(left.oldest.point, right.oldest.point));
  // Times cannot show a gap: a segment ends at the time of its last transaction, and a snapshot may have a later one.
  if (covering.length === 0 && next !== undefined && comparePoints(generation.end, next.oldest.point) < 0) {
    const gap = `between ${format(endOf(generation))} and ${format(startOf(next))}`;
    throw new RangeError(`the backup has a gap ${gap}, which contains ${format(target.value)}: choose one of its ends`);
  }
  if (covering.length === 0 && target.unit === 'position') {
    throw new RangeError(`${format(target.value)} is after the end of the backup, ${format(endOf(generation))}`);
  }
  return { generation, isLatest: next === undefined && target.value >= endOf(generation) };
}

function formatTime(timeMs: number): string {
  return new Date(timeMs).toISOString();
}
