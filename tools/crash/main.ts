/** `npm run crash`: kills processes that write to real files, at seeded moments, and checks what each of them left. */
import { decimal, flag, integer, oneOf, readArguments } from '../shared/arguments.ts';
import { runCommand } from '../shared/command.ts';
import { tableLine } from '../shared/table.ts';
import { CRASH_WORKLOADS } from './crash-workloads.ts';
import { type CrashRunOptions, type CrashWorkload, runCrashPoints } from './support/crash-run.ts';
import { describeKillPoint } from './support/kill-point.ts';

const NAMES = CRASH_WORKLOADS.map(({ name }) => name);

const HELP = `npm run crash -- [options]

  --points N         how often a process is killed in each workload (default 500)
  --from-seed S      the first seed (default 1)
  --workload NAME    only this one of ${NAMES.join(', ')}
  --reach X          kill within this part of each process's work, 0.01 to 1: less is quicker (default 1)
  --power-cut        cut the power with each kill: on an ext4 whose disk loses what was not flushed (Linux, as root)
  --trace            print every point

Exit code 1 when something was lost; the directory is kept then.`;

const HEADINGS = ['workload', 'points', 'acknowledged, all found', 'found though not acknowledged', 'seconds'];
const WIDTHS = HEADINGS.map((heading) => Math.max(heading.length, 14));

await runCommand({
  name: 'npm run crash',
  help: HELP,
  async run(given) {
    const { points, workload, reach, trace, ...values } = readArguments(given, {
      points: integer({ min: 1 }, 500),
      'from-seed': integer({ min: 0 }, 1),
      workload: oneOf(NAMES, null),
      reach: decimal({ min: 0.01, max: 1 }, 1),
      'power-cut': flag,
      trace: flag,
    });
    const chosen = CRASH_WORKLOADS.filter(({ name }) => workload === null || name === workload);
    const options = { points, reach, fromSeed: values['from-seed'], isPowerCut: values['power-cut'], isTraced: trace };
    console.log(tableLine(HEADINGS, WIDTHS));
    let failures = 0;
    for (const each of chosen) {
      failures += (await isSafe(each, options)) ? 0 : 1;
    }
    console.log(failures === 0 ? 'nothing was lost' : `${failures} of ${chosen.length} workloads failed`);
    return failures === 0 ? 0 : 1;
  },
});

async function isSafe(
  workload: CrashWorkload,
  { isTraced, ...options }: Omit<CrashRunOptions, 'workload'> & { readonly isTraced: boolean },
): Promise<boolean> {
  const startedMs = performance.now();
  const onPoint: CrashRunOptions['onPoint'] = (killPoint, { acknowledged, unacknowledged }) => {
    if (isTraced) {
      console.log(`${describeKillPoint(killPoint)}: ${acknowledged} acknowledged, ${unacknowledged} more`);
    }
  };
  try {
    const totals = await runCrashPoints({ workload, ...options, onPoint });
    const seconds = ((performance.now() - startedMs) / 1000).toFixed(0);
    const counts = [totals.points, totals.acknowledged, totals.unacknowledged].map(String);
    console.log(tableLine([workload.name, ...counts, seconds], WIDTHS));
    if (options.isPowerCut === true) {
      console.log(`    ${String(totals.tornPoints).padStart(5)} of all lost sectors that the disk had been given`);
    }
    for (const [name, count] of [...totals.pointsByName].sort()) {
      console.log(`    ${String(count).padStart(5)} ${name}`);
    }
    return true;
  } catch (error) {
    console.error(error);
    return false;
  }
}
