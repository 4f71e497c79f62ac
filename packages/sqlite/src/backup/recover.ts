/** Builds a database file from a continuous backup. It applies the segments to a snapshot exactly as a node would. */
import { existsSync, linkSync, rmSync } from 'node:fs';
import { promisify, types } from 'node:util';
import { gunzip } from 'node:zlib';
import { CorruptionError } from 'zlayer-consensus';
import {
  COUNT,
  checkOptions,
  type OptionRules,
  required,
  SIGNAL,
  STRING,
  SYNC_FUNCTION,
} from 'zlayer-consensus/toolkit';
import { syncDirectoryOf, writeCopy } from '../file/database-file.ts';
import { ReplicaFile } from '../file/replica-file.ts';
import { positionOf } from '../import/position-offset.ts';
import { Replica } from '../replica/replica.ts';
import { randomId } from '../system/random-id.ts';
import { type Generation, laterOf, readGenerations } from './catalog.ts';
import { comparePoints, decodeBatches, getObject, type Point, partKey, segmentKey, snapshotKey } from './format.ts';
import { measure, planRecovery, type RecoveryPlan, type Target } from './recovery-plan.ts';
import { type BackupStore, resolveStore } from './store.ts';

/** Options of `recoverDatabase`. Without `time` and `position`, it restores the end of the backup. */
export interface RecoverOptions {
  /** The `store` of the option `backup`. It is only read. */
  readonly store: string | BackupStore;
  /** The file to create. It must not exist. */
  readonly to: string;
  /** Restores the transactions that entered the log up to and including this time. */
  readonly time?: Date | undefined;
  /** Restores the state that a node had at this `Database.position`. */
  readonly position?: number | undefined;
  /** Needed only if several clusters have written to the store, and the time or position does not select one. */
  readonly clusterId?: string | undefined;
  /** Called after each object of the store. */
  readonly onProgress?: ((progress: RecoveryProgress) => void) | undefined;
  /** Aborts the call, which then leaves no file behind. */
  readonly signal?: AbortSignal | undefined;
}

/** The progress of `recoverDatabase`, which reads a snapshot and then the log that follows it. */
export interface RecoveryProgress {
  readonly step: 'snapshot' | 'log';
  /** The number of objects of this step that have been read. */
  readonly done: number;
  /** The number of objects of this step. */
  readonly total: number;
}

/** A state of the database that is in a backup. */
export interface BackupPoint {
  /** When it entered the log. */
  readonly time: Date;
  /** As in `Database.position`. */
  readonly position: number;
}

/** The result of `recoverDatabase`: the last entry that was restored. */
export interface RecoveryReport extends BackupPoint {
  /** The cluster that wrote the backup. */
  readonly clusterId: string;
  /** True if the backup ends here. Later transactions, if there were any, did not reach the store. */
  readonly isLatest: boolean;
}

/** A period of which every moment was backed up. */
export interface BackupRange {
  /** The cluster that wrote it. A cluster that was started from a backup has a new ID. */
  readonly clusterId: string;
  /** The oldest state that can be restored. */
  readonly from: BackupPoint;
  /** The newest state that can be restored. */
  readonly to: BackupPoint;
}

interface Recovery extends RecoveryPlan, Pick<RecoverOptions, 'onProgress'> {
  readonly store: BackupStore;
  readonly target: Target;
  readonly signal: AbortSignal;
}

const RULES: OptionRules<RecoverOptions> = {
  store: true,
  to: required(STRING),
  time: true,
  position: COUNT,
  clusterId: STRING,
  onProgress: SYNC_FUNCTION,
  signal: SIGNAL,
};
/** Most segments are small, so the store's latency would otherwise determine how long a recovery takes. */
const DOWNLOADS_MAX = 16;
const WAL_FRAMES_MAX = 4000;

const decompress = promisify(gunzip);

/**
 * Lists the periods that a continuous backup covers, oldest first. It reads only the names of objects.
 * @param store the `store` of the option `backup`
 * @throws the errors of the store
 */
export async function listBackups(store: string | BackupStore): Promise<BackupRange[]> {
  const generations = await readGenerations({ store: resolveStore(store) });
  const periods: Generation[] = [];
  for (const next of generations.toSorted((left, right) => comparePoints(left.oldest.point, right.oldest.point))) {
    const at = periods.findLastIndex(({ clusterId }) => clusterId === next.clusterId);
    const last = periods[at];
    if (last !== undefined && comparePoints(last.end, next.oldest.point) >= 0) {
      // Overlapping generations form one period.
      periods[at] = { ...last, end: laterOf(last.end, next.end) };
    } else {
      periods.push(next);
    }
  }
  return periods
    .map(({ clusterId, oldest: { point, offset }, end }) => ({
      clusterId,
      from: describePoint(point, offset),
      to: describePoint(end, offset),
    }))
    .sort((left, right) => left.from.time.getTime() - right.from.time.getTime());
}

/**
 * Writes the database as it was at a time or position to an ordinary SQLite file. The file appears only once it is
 * complete and every checksum has matched. To start a cluster from it, pass it as `from` to `openDatabase`.
 *
 * ```ts
 * await recoverDatabase({ store: '/mnt/backups/shop', to: 'shop.db', time: new Date('2026-03-01T09:30:00Z') });
 * ```
 * @param options the store, the file to create, and the time or position
 * @returns the time and position that were restored
 * @throws RangeError if the backup does not cover the time or position, or `clusterId` is needed
 * @throws CorruptionError (`CORRUPTION`) if an object that is needed is missing or corrupt
 * @throws TypeError for an invalid option, or if the file exists; the errors of the store
 */
export async function recoverDatabase(options: RecoverOptions): Promise<RecoveryReport> {
  checkOptions('recoverDatabase', options, RULES);
  const { to, clusterId, onProgress } = options;
  const [store, target] = [resolveStore(options.store), targetOf(options)];
  // SQLite would apply the WAL or journal of an earlier database to the new file.
  const existing = [to, `${to}-wal`, `${to}-journal`].find((path) => existsSync(path));
  if (existing !== undefined) {
    throw new TypeError(`${existing} already exists: remove it, or choose another path`);
  }
  const ending = new AbortController();
  const signal = AbortSignal.any([ending.signal, ...(options.signal ? [options.signal] : [])]);
  const copy = `${to}-copy-${randomId(8)}`;
  try {
    const recovery = {
      ...(await planRecovery({ store, clusterId, signal }, target)),
      store,
      target,
      signal,
      onProgress,
    };
    await writeCopy(to, readSnapshot(recovery), copy);
    const reached = await applySegments(copy, recovery);
    // Unlike a rename, this fails if the file has been created in the meantime.
    linkSync(copy, to);
    syncDirectoryOf(to);
    const { generation, snapshot, isLatest } = recovery;
    return { ...describePoint(reached, snapshot.offset), clusterId: generation.clusterId, isLatest };
  } finally {
    ending.abort();
    for (const end of ['', '-wal', '-shm', '-checksums']) {
      rmSync(`${copy}${end}`, { force: true });
    }
  }
}

function targetOf({ time, position }: RecoverOptions): Target {
  if (time !== undefined && (!types.isDate(time) || Number.isNaN(time.getTime()))) {
    throw new TypeError('recoverDatabase: time must be a valid Date');
  }
  if (time !== undefined && position !== undefined) {
    throw new TypeError('recoverDatabase takes a time or a position, not both');
  }
  return position === undefined
    ? { unit: 'time', value: time?.getTime() ?? Number.POSITIVE_INFINITY }
    : { unit: 'position', value: position };
}

async function* readSnapshot(recovery: Recovery): AsyncGenerator<Uint8Array, void> {
  const { snapshot, generation } = recovery;
  const keys = Array.from({ length: snapshot.partCount }, (_, part) => partKey(snapshot, part));
  try {
    await getObject(recovery.store, snapshotKey(snapshot), recovery.signal);
    for await (const body of download(recovery, 'snapshot', keys)) {
      yield await decompress(body);
    }
  } catch (error) {
    if (error instanceof CorruptionError && snapshot !== generation.oldest) {
      const remedy = `delete ${snapshotKey(snapshot)} to restore from the previous snapshot`;
      throw new CorruptionError(`${error.message}; ${remedy}`, error);
    }
    throw error;
  }
}

/** Resolves with the last entry that was applied. */
async function applySegments(path: string, recovery: Recovery): Promise<Omit<Point, 'term'>> {
  const { target, generation, snapshot, segments } = recovery;
  const isWanted = (entry: Omit<Point, 'term'>): boolean => measure(target, generation, entry) <= target.value;
  const file = ReplicaFile.open(path);
  try {
    const replica = Replica.open(file);
    let reached: Omit<Point, 'term'> = snapshot.point;
    for await (const body of download(recovery, 'log', segments.map(segmentKey))) {
      for (const { batch, ...entry } of decodeBatches(body)) {
        if (entry.index > reached.index && isWanted(entry)) {
          replica.apply(batch, null, true);
          reached = entry;
        }
        if (file.walFrames >= WAL_FRAMES_MAX) {
          file.checkpoint();
        }
      }
    }
    replica.flush();
    // `close` would checkpoint too, but would not report a full disk.
    file.checkpoint();
    return reached;
  } finally {
    file.close();
  }
}

/** Yields the bodies of objects in order, while the following ones are being downloaded. */
async function* download(
  { store, signal, onProgress }: Recovery,
  step: RecoveryProgress['step'],
  keys: readonly string[],
): AsyncGenerator<Buffer, void> {
  const start = (key: string): Promise<Buffer> => {
    const body = getObject(store, key, signal);
    // A failure is thrown when its turn comes. Until then it must not be an unhandled rejection.
    body.catch(() => undefined);
    return body;
  };
  const pending = keys.slice(0, DOWNLOADS_MAX).map(start);
  for (let done = 1, next = pending.shift(); next !== undefined; done += 1, next = pending.shift()) {
    yield await next;
    onProgress?.({ step, done, total: keys.length });
    signal.throwIfAborted();
    pending.push(...keys.slice(done + DOWNLOADS_MAX - 1, done + DOWNLOADS_MAX).map(start));
  }
}

function describePoint({ index, timeMs }: Omit<Point, 'term'>, offset: number): BackupPoint {
  return { time: new Date(timeMs), position: positionOf(index, offset) };
}
