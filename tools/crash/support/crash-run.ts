/** Kills a series of processes that work on one directory, and checks the directory after each kill. */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { inParallel } from '../../shared/in-parallel.ts';
import { Volume } from '../power/volume.ts';
import { describeKillPoint, type KillPoint, type KillTargets, pickKillPoint } from './kill-point.ts';
import { FINISHED, fillCompileCache, type Report, runVictim } from './victim.ts';

/** Tracks the expected content of a directory from one process to the next. */
export interface CrashChecker {
  /**
   * Opens the directory of a killed process and compares its content with the reports of that process.
   * @throws AssertionError if data is lost, reordered or was never written
   */
  check(killed: KilledProcess): Promise<Checked>;
}

export interface KilledProcess {
  readonly directory: string;
  /** The seed of the workload. */
  readonly seed: number;
  readonly reports: readonly Report[];
  /** True if the kill also discarded the unflushed writes. */
  readonly isPowerCut: boolean;
}

/** The result of a successful check. */
export interface Checked {
  /** The number of acknowledged writes. All of them were found. */
  readonly acknowledged: number;
  /** The number of writes that were in flight at the kill and survived. */
  readonly unacknowledged: number;
  /** True if a learner may give up acknowledged entries from now on, because its leader lost them in a power cut. */
  readonly isExempt?: boolean;
  /** The work that the kill has interrupted, as far as the checker can tell. */
  readonly phases?: readonly string[];
}

export interface CrashWorkload {
  /** A key of `WORKLOADS` in `workload-process.ts`. */
  readonly name: string;
  readonly killTargets: KillTargets;
  createChecker(): CrashChecker;
}

export interface CrashTotals extends Checked {
  readonly points: number;
  /** The number of kills at which the disk lost unflushed sectors. */
  readonly tornPoints: number;
  /** The number of kills with `Checked.isExempt`. */
  readonly exemptPoints: number;
  /** The number of kills, by the name of the report that triggered them. That is `FINISHED` if the process never reached its point. */
  readonly pointsByName: ReadonlyMap<string, number>;
  /** The number of kills in each of `Checked.phases`. */
  readonly pointsByPhase: ReadonlyMap<string, number>;
}

export interface CrashRunOptions {
  readonly workload: CrashWorkload;
  /** The seed of the first directory. Each further directory uses the next seed. */
  readonly fromSeed: number;
  readonly points: number;
  /** Kill within this fraction of each workload. Smaller values make the run faster. Default: 1. */
  readonly reach?: number;
  /** Cut the power at each kill. See `Volume`. */
  readonly isPowerCut?: boolean;
  readonly onPoint?: (killPoint: KillPoint, checked: Checked) => void;
}

/** The number of processes that use one directory in succession. */
const POINTS_PER_DIRECTORY = 5;

/**
 * The number of concurrent processes. With power cuts only one runs: a child would inherit the file that LMDB has open
 * for the other lane's check, and prevent that volume from being unmounted.
 */
const LANES = 2;

/** @throws Error with the seed and a replay command if a check fails; the directory is kept for inspection */
export async function runCrashPoints(options: CrashRunOptions): Promise<CrashTotals> {
  const { workload, fromSeed, points, reach = 1, isPowerCut = false, onPoint } = options;
  const totals = {
    points: 0,
    tornPoints: 0,
    exemptPoints: 0,
    acknowledged: 0,
    unacknowledged: 0,
    pointsByName: new Map<string, number>(),
    pointsByPhase: new Map<string, number>(),
  };
  const add: OnPoint = (killPoint, checked, { isTorn, isReached }) => {
    totals.points += 1;
    totals.tornPoints += isTorn ? 1 : 0;
    totals.exemptPoints += checked.isExempt ? 1 : 0;
    totals.acknowledged += checked.acknowledged;
    totals.unacknowledged += checked.unacknowledged;
    increment(totals.pointsByName, isReached ? killPoint.name : FINISHED);
    for (const phase of checked.phases ?? []) {
      increment(totals.pointsByPhase, phase);
    }
    onPoint?.(killPoint, checked);
  };
  await fillCompileCache();
  const directories = Array.from({ length: Math.ceil(points / POINTS_PER_DIRECTORY) }, (_, position) => ({
    seed: fromSeed + position,
    count: Math.min(POINTS_PER_DIRECTORY, points - position * POINTS_PER_DIRECTORY),
  }));
  await inParallel(directories, isPowerCut ? 1 : LANES, (directory) =>
    runDirectory({ workload, reach, isPowerCut, ...directory }, add),
  );
  return totals;
}

function increment(counts: Map<string, number>, name: string): void {
  counts.set(name, (counts.get(name) ?? 0) + 1);
}

function within(targets: KillTargets, reach: number): KillTargets {
  return Object.fromEntries(
    Object.entries(targets).map(([name, target]) => [
      name,
      { ...target, occurrences: Math.ceil(target.occurrences * reach) },
    ]),
  );
}

interface DirectoryRun {
  readonly workload: CrashWorkload;
  readonly reach: number;
  readonly seed: number;
  readonly count: number;
  readonly isPowerCut: boolean;
}

type OnPoint = (
  killPoint: KillPoint,
  checked: Checked,
  kill: { readonly isTorn: boolean; readonly isReached: boolean },
) => void;

async function runDirectory(run: DirectoryRun, onPoint: OnPoint): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), `zlayer-crash-${run.workload.name}-`));
  const volume = run.isPowerCut ? new Volume(folder, run.seed) : null;
  try {
    await volume?.format();
    await runPoints({ ...run, folder, volume }, onPoint);
  } finally {
    await volume?.close();
  }
  rmSync(folder, { recursive: true });
}

async function runPoints(
  run: DirectoryRun & { readonly folder: string; readonly volume: Volume | null },
  onPoint: OnPoint,
): Promise<void> {
  const { workload, reach, seed, count, folder, volume } = run;
  const targets = within(workload.killTargets, reach);
  const directory = volume === null ? folder : join(volume.directory, 'data');
  const random = new SeededRandom(seed);
  const checker = workload.createChecker();
  for (let point = 1; point <= count; point += 1) {
    const killPoint = pickKillPoint(random, targets);
    const task = { workload: workload.name, directory, seed: random.integer(1, 2 ** 31), killPoint };
    let reports: readonly Report[] = [];
    try {
      reports = await runVictim(task, () => volume?.cutPower());
      const lostSectors = (await volume?.restart()) ?? 0;
      const checked = await checker.check({ directory, seed: task.seed, reports, isPowerCut: run.isPowerCut });
      const isReached = reports.filter(({ name }) => name === killPoint.name).length >= killPoint.occurrence;
      onPoint(killPoint, checked, { isTorn: lostSectors > 0, isReached });
    } catch (error) {
      if (volume !== null) {
        cpSync(volume.directory, join(folder, 'recovered'), { recursive: true });
      }
      const last = reports.slice(-10).map(({ name, number }) => `${name} ${number}`);
      throw new Error(
        `${workload.name}, seed ${seed}, process ${point}, killed ${describeKillPoint(killPoint)}; the last reports were ` +
          `${last.join(', ')}; see ${folder}; replay: npm run crash -- ${volume === null ? '' : '--power-cut '}` +
          `--workload ${workload.name} --points ${POINTS_PER_DIRECTORY} --reach ${reach} --from-seed ${seed}`,
        { cause: error },
      );
    }
  }
}
