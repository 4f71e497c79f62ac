/** The command line of the simulator. */

import { readFileSync } from 'node:fs';
import { Option } from 'commander';
import { createCommand, decimal, integer, UsageError } from '../../shared/command.ts';
import { DEFAULT_DURATION_MS, isScripted, type SimOptions, WORKLOADS, type Workload } from '../run/sim-options.ts';
import { checkQuorumLeft, checkWorkload, parseSchedule, ScheduleError } from '../schedule/check-schedule.ts';
import { DESTRUCTIVE_KINDS, FAULT_KINDS, type FaultKind } from '../schedule/fault-item.ts';
import { LONG_RUN_MINUTES } from './run-totals.ts';

const DESCRIPTION = "Runs one simulated cluster per seed under random faults, and checks Raft's safety and liveness.";

const EPILOG = `
Exit codes: 0 all seeds passed, 1 usage error, 2 a safety property was violated, 3 a healed cluster did not elect,
converge or serve in time, 4 a node or the simulator crashed, 5 a run of at least ${LONG_RUN_MINUTES} CPU minutes missed a
situation or used an exemption too often, 130 interrupted. The lowest failure code is used.`;

type Options = Partial<
  Record<'seeds' | 'cpuMinutes' | 'from' | 'nodes' | 'durationMs' | 'intensity' | 'workers', number> &
    Record<'faults' | 'schedule' | 'trace' | 'out', string> &
    Record<'workload', Workload> &
    Record<'linearizability' | 'shrink' | 'keepGoing' | 'json', true>
>;

export interface SimArguments {
  /** The options shared by all runs. */
  readonly options: Omit<SimOptions, 'seed' | 'trace'>;
  readonly from: number;
  /** The run ends at the first of these two limits. Either may be infinite. */
  readonly seeds: number;
  readonly cpuMinutes: number;
  readonly workers: number;
  readonly traceFile: string | null;
  /** The file that the schedule was read from. */
  readonly scheduleFile: string | null;
  readonly outDirectory: string | null;
  readonly isShrinking: boolean;
  readonly keepGoing: boolean;
  readonly isJson: boolean;
}

interface ScheduleFile {
  readonly seed?: number;
  readonly nodes?: number;
  readonly durationMs?: number;
  readonly items: unknown;
}

function readOptions(argv: readonly string[]): Options {
  return createCommand('sim', DESCRIPTION)
    .option(
      '--seeds <n>',
      'number of seeds to run (default: 100, or no limit with --cpu-minutes)',
      integer({ min: 1, max: 1e9 }),
    )
    .option(
      '--cpu-minutes <x>',
      'run seeds until all workers together have used this much CPU time',
      decimal({ min: 0.001 }),
    )
    .option('--from <seed>', 'the first seed (default: 1)', integer({ min: 0 }))
    .option(
      '--nodes <n>',
      'initial number of nodes, 1 to 9 (default: drawn from the seed)',
      integer({ min: 1, max: 9 }),
    )
    .option(
      '--duration-ms <ms>',
      `virtual time with faults (default: ${DEFAULT_DURATION_MS})`,
      integer({ min: 1, max: 1e9 }),
    )
    .addOption(new Option('--workload <name>', 'what the cluster runs (default: kv)').choices(WORKLOADS))
    .option('--faults <list>', `comma-separated faults (default: drawn from the seed): ${FAULT_KINDS.join(', ')}`)
    .option('--intensity <x>', 'frequency of faults, 0 (none) to 10 (default: 1)', decimal({ min: 0, max: 10 }))
    .option('--schedule <file>', 'run the faults, seed, node count and duration from a schedule file')
    .option('--trace <file>', 'write the trace of the only seed, or of the first failed seed, to this file')
    .option('--linearizability', "also check the clients' history for linearizability (much slower)")
    .option('--shrink', 'minimize the schedule of the first failure')
    .option('--out <directory>', 'where to write traces, schedules and timelines (default: the temporary directory)')
    .option('--workers <n>', 'worker processes (default: one per CPU, at most 8)', integer({ min: 1, max: 64 }))
    .option('--keep-going', 'continue after a failure')
    .option('--json', 'print the results as JSON on standard output')
    .addHelpText('after', EPILOG)
    .parse(argv, { from: 'user' })
    .opts<Options>();
}

/** @throws UsageError */
export function parseArguments(argv: readonly string[], processors: number): SimArguments {
  const values = readOptions(argv);
  checkWorkloadOptions(values);
  const file = values.schedule === undefined ? null : readSchedule(values.schedule);
  const nodes = values.nodes ?? file?.nodes;
  const schedule = file === null ? undefined : parseSchedule(file.items);
  checkWorkload(schedule, values.workload);
  if (schedule !== undefined && nodes !== undefined) {
    checkQuorumLeft(schedule, nodes);
  }
  const defaultSeeds = file === null ? 100 : 1;
  return {
    options: {
      workload: values.workload,
      nodes,
      durationMs: values.durationMs ?? file?.durationMs,
      faults: values.faults === undefined ? undefined : faultsOf(values.faults, nodes),
      intensity: values.intensity,
      schedule,
      checksLinearizability: values.linearizability ?? false,
    },
    from: values.from ?? file?.seed ?? 1,
    seeds: values.seeds ?? (values.cpuMinutes === undefined ? defaultSeeds : Number.POSITIVE_INFINITY),
    cpuMinutes: values.cpuMinutes ?? Number.POSITIVE_INFINITY,
    workers: values.workers ?? Math.min(8, processors),
    traceFile: values.trace ?? null,
    scheduleFile: values.schedule ?? null,
    outDirectory: values.out ?? null,
    isShrinking: values.shrink ?? false,
    keepGoing: values.keepGoing ?? false,
    isJson: values.json ?? false,
  };
}

function checkWorkloadOptions(options: Options): void {
  for (const name of ['faults', 'intensity', 'linearizability'] as const) {
    if (options[name] !== undefined && isScripted(options.workload)) {
      throw new UsageError(`the workload ${options.workload} does not support --${name}`);
    }
  }
}

function faultsOf(list: string, nodes: number | undefined): readonly FaultKind[] {
  const names = list.split(',').map((name) => name.trim());
  const unknown = names.filter((name) => !FAULT_KINDS.some((kind) => kind === name));
  if (unknown.length > 0) {
    throw new UsageError(`unknown fault: ${unknown.join(', ')}; valid faults are ${FAULT_KINDS.join(', ')}`);
  }
  const kinds = FAULT_KINDS.filter((kind) => names.includes(kind));
  const isPossible = nodes === undefined || nodes >= 3 || kinds.some((kind) => !DESTRUCTIVE_KINDS.has(kind));
  if (isPossible) {
    return kinds;
  }
  throw new UsageError(`with ${nodes} nodes no quorum is left after ${kinds.join(', ')}; use at least 3 nodes`);
}

function readSchedule(path: string): ScheduleFile {
  let content: unknown;
  try {
    content = JSON.parse(readFileSync(path, 'utf8'));
  } catch (error) {
    throw new UsageError(
      `cannot read the schedule '${path}': ${error instanceof Error ? error.message : String(error)}`,
    );
  }
  if (typeof content !== 'object' || content === null || !('items' in content)) {
    throw new ScheduleError([`'${path}' has no items`]);
  }
  for (const name of ['seed', 'nodes', 'durationMs'] as const) {
    const value: unknown = (content as Record<string, unknown>)[name];
    if (value !== undefined && !(Number.isSafeInteger(value) && (value as number) >= 0)) {
      throw new ScheduleError([`${name} must be a non-negative integer`]);
    }
  }
  // `parseSchedule` validates the items.
  return content as ScheduleFile;
}
