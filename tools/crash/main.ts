/** `npm run crash`: kills processes at seeded points while they write to real files, and checks those files. */
import { Option } from 'commander';
import { createCommand, decimal, integer, runCommand } from '../shared/command.ts';
import { formatRow } from '../shared/table.ts';
import { CRASH_WORKLOADS } from './crash-workloads.ts';
import { type CrashRunOptions, type CrashWorkload, runCrashPoints } from './support/crash-run.ts';
import { describeKillPoint } from './support/kill-point.ts';

const NAMES = CRASH_WORKLOADS.map(({ name }) => name);

const DESCRIPTION = 'Kills processes at seeded points while they write to disk, and checks the files that they leave.';

interface Options {
  readonly points: number;
  readonly fromSeed: number;
  readonly workload?: string;
  readonly reach: number;
  readonly powerCut?: true;
  readonly trace?: true;
}

const HEADINGS = ['workload', 'points', 'acknowledged, recovered', 'unacknowledged, recovered', 'seconds'];
const WIDTHS = HEADINGS.map((heading) => Math.max(heading.length, 14));

await runCommand(async (argv) => {
  const {
    workload,
    powerCut = false,
    trace = false,
    ...values
  } = createCommand('crash', DESCRIPTION)
    .option('--points <n>', 'number of crash points per workload', integer({ min: 1 }), 500)
    .option('--from-seed <seed>', 'the first seed', integer({ min: 0 }), 1)
    .addOption(new Option('--workload <name>', 'run only this workload').choices(NAMES))
    .option(
      '--reach <x>',
      'kill within this fraction of the workload, 0.01 to 1; less is faster',
      decimal({ min: 0.01, max: 1 }),
      1,
    )
    .option('--power-cut', 'also discard unflushed writes at each kill, on an ext4 volume (Linux, root)')
    .option('--trace', 'print every crash point')
    .addHelpText('after', '\nExits with 1 if data was lost, and keeps the directory in that case.')
    .parse(argv, { from: 'user' })
    .opts<Options>();
  if (powerCut) {
    enterMountNamespace();
  }
  const chosen = CRASH_WORKLOADS.filter(({ name }) => workload === undefined || name === workload);
  const options = { ...values, isPowerCut: powerCut, isTraced: trace };
  console.log(formatRow(HEADINGS, WIDTHS));
  let failures = 0;
  for (const each of chosen) {
    failures += (await isSafe(each, options)) ? 0 : 1;
  }
  console.log(failures === 0 ? 'no data was lost' : `${failures} of ${chosen.length} workloads failed`);
  return failures === 0 ? 0 : 1;
});

/**
 * Restarts this program in its own mount namespace. Otherwise a container that starts during the run inherits the volume
 * and keeps it mounted across a power cut, which corrupts the file system and is reported as lost data.
 */
function enterMountNamespace(): void {
  if (process.env['CRASH_OWN_MOUNTS'] === undefined) {
    const command = ['env', 'CRASH_OWN_MOUNTS=1', 'unshare', '--mount', process.execPath];
    process.execve?.('/usr/bin/env', [...command, ...process.execArgv, ...process.argv.slice(1)], process.env);
  }
}

async function isSafe(
  workload: CrashWorkload,
  { isTraced, ...options }: Omit<CrashRunOptions, 'workload'> & { readonly isTraced: boolean },
): Promise<boolean> {
  const startedMs = performance.now();
  const onPoint: CrashRunOptions['onPoint'] = (killPoint, { acknowledged, unacknowledged, phases = [] }) => {
    if (isTraced) {
      console.log(
        [
          `${describeKillPoint(killPoint)}: recovered ${acknowledged} acknowledged, ${unacknowledged} unacknowledged`,
          ...phases,
        ].join('; '),
      );
    }
  };
  try {
    const totals = await runCrashPoints({ workload, ...options, onPoint });
    const seconds = ((performance.now() - startedMs) / 1000).toFixed(0);
    const counts = [totals.points, totals.acknowledged, totals.unacknowledged].map(String);
    console.log(formatRow([workload.name, ...counts, seconds], WIDTHS));
    if (options.isPowerCut === true) {
      console.log(`    ${String(totals.tornPoints).padStart(5)} kills lost unflushed sectors`);
      console.log(`    ${String(totals.exemptPoints).padStart(5)} exemptions: a leader lost entries that it had sent`);
    }
    for (const [name, count] of [...totals.pointsByName].sort()) {
      console.log(`    ${String(count).padStart(5)} ${name}`);
    }
    for (const [phase, count] of [...totals.pointsByPhase].sort()) {
      console.log(`    ${String(count).padStart(5)} in the phase ${phase}`);
    }
    return true;
  } catch (error) {
    console.error(error);
    return false;
  }
}
