/** Kills processes over one directory, one after the other, and looks at what each left. */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { inParallel } from '../../shared/in-parallel.ts';
import { Volume } from '../power/volume.ts';
import { describeKillPoint, type KillPoint, type KillTargets, pickKillPoint } from './kill-point.ts';
import { makeCompileCache, type Report, runVictim } from './victim.ts';

/** Knows what a directory must hold, from one process to the next. */
export interface CrashChecker {
  /**
   * Opens what a killed process left, and compares it with what that process reported.
   * @throws AssertionError when something is lost, out of order or invented
   */
  check(killed: KilledProcess): Promise<Checked>;
}

export interface KilledProcess {
  readonly directory: string;
  /** What the process made its choices by. */
  readonly seed: number;
  readonly reports: readonly Report[];
}

/** What one check compared. */
export interface Checked {
  /** What the process was told is safe: all of it was there. */
  readonly acknowledged: number;
  /** What was under way and is there, although nobody was told. */
  readonly unacknowledged: number;
}

export interface CrashWorkload {
  /** As `workload.ts` knows it. */
  readonly name: string;
  readonly killTargets: KillTargets;
  createChecker(): CrashChecker;
}

export interface CrashTotals extends Checked {
  readonly points: number;
  /** At so many of them the disk lost sectors that it had been given. */
  readonly tornPoints: number;
  /** By the report that the kill followed. */
  readonly pointsByName: ReadonlyMap<string, number>;
}

export interface CrashRunOptions {
  readonly workload: CrashWorkload;
  /** The first of the seeds: one for each directory. */
  readonly fromSeed: number;
  readonly points: number;
  /** Kill within this part of what each process would do: less makes a quicker run. Default 1. */
  readonly reach?: number;
  /** The power fails with each kill: see `Volume`. */
  readonly isPowerCut?: boolean;
  readonly onPoint?: (killPoint: KillPoint, checked: Checked) => void;
}

/** So many processes follow each other over one directory. */
const POINTS_PER_DIRECTORY = 5;

/**
 * Processes that run at a time. With power cuts it is one: a process inherits the file that LMDB has open for the other
 * lane's check, and would keep that volume from being unmounted.
 */
const LANES = 2;

/** @throws Error that tells the seed and keeps the directory */
export async function runCrashPoints(options: CrashRunOptions): Promise<CrashTotals> {
  const { workload, fromSeed, points, reach = 1, isPowerCut = false, onPoint } = options;
  const totals = {
    points: 0,
    tornPoints: 0,
    acknowledged: 0,
    unacknowledged: 0,
    pointsByName: new Map<string, number>(),
  };
  const add = (killPoint: KillPoint, checked: Checked, isTorn: boolean): void => {
    totals.points += 1;
    totals.tornPoints += isTorn ? 1 : 0;
    totals.acknowledged += checked.acknowledged;
    totals.unacknowledged += checked.unacknowledged;
    totals.pointsByName.set(killPoint.name, (totals.pointsByName.get(killPoint.name) ?? 0) + 1);
    onPoint?.(killPoint, checked);
  };
  const compileCache = mkdtempSync(join(tmpdir(), 'zlayer-crash-compiled-'));
  makeCompileCache(compileCache);
  const directories = Array.from({ length: Math.ceil(points / POINTS_PER_DIRECTORY) }, (_, position) => ({
    seed: fromSeed + position,
    count: Math.min(POINTS_PER_DIRECTORY, points - position * POINTS_PER_DIRECTORY),
  }));
  try {
    await inParallel(directories, isPowerCut ? 1 : LANES, (directory) =>
      runDirectory({ workload, reach, compileCache, isPowerCut, ...directory }, add),
    );
  } finally {
    rmSync(compileCache, { recursive: true });
  }
  return totals;
}

function within(targets: KillTargets, reach: number): KillTargets {
  return Object.fromEntries(
    Object.entries(targets).map(([name, { weight, occurrences }]) => [
      name,
      { weight, occurrences: Math.ceil(occurrences * reach) },
    ]),
  );
}

interface DirectoryRun {
  readonly workload: CrashWorkload;
  readonly reach: number;
  readonly seed: number;
  readonly count: number;
  readonly compileCache: string;
  readonly isPowerCut: boolean;
}

type OnPoint = (killPoint: KillPoint, checked: Checked, isTorn: boolean) => void;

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
  const { workload, reach, seed, count, compileCache, folder, volume } = run;
  const targets = within(workload.killTargets, reach);
  const directory = volume === null ? folder : join(volume.directory, 'data');
  const random = new SeededRandom(seed);
  const checker = workload.createChecker();
  for (let point = 1; point <= count; point += 1) {
    const killPoint = pickKillPoint(random, targets);
    const task = { workload: workload.name, directory, seed: random.integer(1, 2 ** 31), killPoint };
    let reports: readonly Report[] = [];
    try {
      reports = await runVictim(task, compileCache, () => volume?.cutPower());
      const lostSectors = (await volume?.restart()) ?? 0;
      onPoint(killPoint, await checker.check({ directory, seed: task.seed, reports }), lostSectors > 0);
    } catch (error) {
      if (volume !== null) {
        cpSync(volume.directory, join(folder, 'left'), { recursive: true });
      }
      const last = reports.slice(-10).map(({ name, number }) => `${name} ${number}`);
      throw new Error(
        `${workload.name}, seed ${seed}, process ${point}, killed ${describeKillPoint(killPoint)}; the last reports were ` +
          `${last.join(', ')}; see ${folder}; try again: npm run crash -- ${volume === null ? '' : '--power-cut '}` +
          `--workload ${workload.name} --points ${POINTS_PER_DIRECTORY} --reach ${reach} --from-seed ${seed}`,
        { cause: error },
      );
    }
  }
}
