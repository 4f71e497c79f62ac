/**
 * Merges consecutive small segments of the backed-up log into larger segments, as the compaction levels of Litestream
 * do. The number of objects in a backup then depends mostly on how much was written, and not on how long the backup has
 * been running.
 *
 * A merged segment is an ordinary segment with all the batches of its inputs, so every moment stays restorable. The
 * inputs are deleted only after the merged segment has been read back. So every stored entry is always in some segment,
 * even if a deposed leader merges at the same time. See chain.ts for segments that overlap as a result.
 */
import { type ClusterScope, readSegments } from './catalog.ts';
import {
  DamagedObjectError,
  decodeBatches,
  encodeBatches,
  getObject,
  isMerged,
  type LoggedBatch,
  levelOf,
  newSegmentId,
  putObject,
  SEGMENT_BYTES,
  type Segment,
  segmentKey,
} from './format.ts';

/**
 * How many segments are merged into one segment of the next level. With the default interval, a segment of level 1
 * covers 32 seconds, and a segment of level 2 covers 34 minutes.
 */
export const MERGE_COUNT = 64;
/** A segment of this size is not merged again. */
export const LARGE_BYTES: number = SEGMENT_BYTES / 4;
/**
 * Segments are merged only if their clock offsets differ by at most this much, because a merged segment has only one
 * offset. A tolerance is needed because the measured offset varies slightly even if no clock is adjusted.
 */
const OFFSET_TOLERANCE_MS = 10;
const DOWNLOADS_MAX = 8;

/** Consecutive segments, and the level of the merged segment that replaces them. */
export interface Run {
  readonly segments: readonly Segment[];
  readonly level: 1 | 2;
}

/**
 * Returns the next segments of `route` to merge, or null. The newest `count` segments are left alone, because a new
 * leader may continue the backup from one of them.
 */
export function findRun(route: readonly Segment[], count: number): Run | null {
  const settled = route.slice(0, -count);
  for (const level of [1, 2] as const) {
    let run: Segment[] = [];
    for (const segment of settled) {
      const isInput = levelOf(segment) < level;
      const first = run[0] ?? segment;
      const stepMs = Math.abs(segment.clockOffsetMs - first.clockOffsetMs);
      if (!isInput || stepMs > OFFSET_TOLERANCE_MS) {
        // No later segment can extend this run.
        if (run.length > 1) {
          return { segments: run.slice(0, count), level };
        }
        run = [];
      }
      if (isInput) {
        run.push(segment);
      }
      if (run.length >= count && levelOf(segment) === level - 1) {
        return { segments: run.slice(0, count), level };
      }
    }
  }
  return null;
}

/**
 * Merges the first segments of a run, at least two and as many as fit, and stores the result. The caller must delete
 * the returned `inputs`.
 * @throws DamagedObjectError
 */
export async function storeMerged(
  { store, signal }: ClusterScope,
  { segments, level }: Run,
): Promise<{ readonly merged: Segment; readonly inputs: readonly Segment[] }> {
  const inputs: Segment[] = [];
  const batches: LoggedBatch[][] = [];
  let bytes = 0;
  const hasRoom = (): boolean => bytes < SEGMENT_BYTES || inputs.length < 2;
  while (inputs.length < segments.length && hasRoom()) {
    const group = segments.slice(inputs.length, inputs.length + DOWNLOADS_MAX);
    const read = async (segment: Segment) => ({ segment, body: await getObject(store, segmentKey(segment), signal) });
    for (const { segment, body } of await Promise.all(group.map(read))) {
      if (hasRoom()) {
        // An input may overlap the one before it.
        batches.push([...decodeBatches(body, inputs.at(-1)?.to.index)]);
        inputs.push(segment);
        bytes += body.byteLength;
      }
    }
  }
  const first = inputs[0];
  const last = inputs.at(-1);
  const hasGap = inputs.some(({ from }, at) => {
    const previous = inputs[at - 1];
    return previous !== undefined && from.index > previous.to.index;
  });
  if (first === undefined || last === undefined || hasGap) {
    throw new RangeError('a run must consist of consecutive segments');
  }
  // Use the largest offset of the inputs, so that no transaction appears earlier than it did before the merge. A
  // restore up to a given time could otherwise include a later transaction.
  const clockOffsetMs = Math.max(...inputs.map((each) => each.clockOffsetMs));
  const merged = { ...first, to: last.to, id: newSegmentId(bytes >= LARGE_BYTES ? 2 : level), clockOffsetMs };
  await putObject(store, segmentKey(merged), encodeBatches(batches.flat()), signal);
  await getObject(store, segmentKey(merged), signal);
  return { merged, inputs };
}

interface ReadSegment {
  readonly segment: Segment;
  readonly body: Buffer;
}

/** Reads the segments of a restore, which the leader may merge and delete after they have been listed. */
export class SegmentReader {
  readonly #scope: ClusterScope;
  /** The merged segment that was last read in place of a missing segment. It usually contains the next segment too. */
  #latest: Promise<ReadSegment | null> = Promise.resolve(null);

  constructor(scope: ClusterScope) {
    this.#scope = scope;
  }

  /**
   * Resolves with a body that has the batches of `segment`, and possibly others.
   * @throws DamagedObjectError
   */
  async read(segment: Segment): Promise<Buffer> {
    try {
      return await getObject(this.#scope.store, segmentKey(segment), this.#scope.signal);
    } catch (error) {
      if (!(error instanceof DamagedObjectError)) {
        throw error;
      }
      this.#latest = this.#latest.then((known) =>
        known !== null && contains(known.segment, segment) ? known : this.#findReplacement(segment),
      );
      const replacement = await this.#latest;
      return replacement === null ? Promise.reject(error) : replacement.body;
    }
  }

  /**
   * Reads a merged segment that contains `missing`, or returns null. It lists the store again after a failed read,
   * because the merged segment may itself have been merged and deleted meanwhile.
   */
  async #findReplacement(missing: Segment): Promise<ReadSegment | null> {
    const { store, clusterId, signal } = this.#scope;
    const tried = new Set([segmentKey(missing)]);
    for (;;) {
      const listed = await readSegments(this.#scope, [`log/${clusterId}/`]);
      const segment = listed.find((each) => isMerged(each) && contains(each, missing) && !tried.has(segmentKey(each)));
      if (segment === undefined) {
        return null;
      }
      tried.add(segmentKey(segment));
      try {
        return { segment, body: await getObject(store, segmentKey(segment), signal) };
      } catch (error) {
        if (!(error instanceof DamagedObjectError)) {
          throw error;
        }
      }
    }
  }
}

function contains(outer: Segment, inner: Segment): boolean {
  return outer.from.index <= inner.from.index && inner.to.index <= outer.to.index;
}
