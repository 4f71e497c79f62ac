/** The command line of the simulator. */
import { readFileSync } from 'node:fs';
import { decimal, flag, integer, readArguments, text } from '../../shared/arguments.ts';
import { UsageError } from '../../shared/usage-error.ts';
import { DEFAULT_DURATION_MS, type SimOptions } from '../run/sim-options.ts';
import { checkQuorumLeft, parseSchedule, ScheduleError } from '../schedule/check-schedule.ts';
import { DESTRUCTIVE_KINDS, FAULT_KINDS, type FaultKind } from '../schedule/fault-item.ts';

export const HELP: string = `Runs one simulated cluster per seed under random faults, and checks Raft's safety and liveness properties.

  npm run sim -- [options]

  --seeds N          number of seeds to run (default 100)
  --from S           the first seed (default 1)
  --nodes N          initial number of nodes, 1 to 9 (default: drawn from the seed)
  --duration-ms MS   virtual time with faults (default ${DEFAULT_DURATION_MS})
  --faults LIST      comma-separated kinds of faults (default: each seed draws a subset of all kinds):
                     ${FAULT_KINDS.slice(0, 12).join(', ')},
                     ${FAULT_KINDS.slice(12).join(', ')}
  --intensity X      frequency of faults, 0 to 10 (default 1; 0: no faults)
  --schedule FILE    run the faults, seed, node count and duration from a schedule file
  --trace FILE       write the trace of the only seed, or of the first failed seed, to this file
  --linearizability  also check the clients' history for linearizability (much slower)
  --shrink           minimize the schedule of the first failure
  --out DIRECTORY    where to write traces, schedules and timelines (default: the temporary directory)
  --workers N        number of worker processes (default: one per CPU, at most 8)
  --keep-going       continue after a failure
  --json             print the results as JSON on standard output
  --help             print this help

Exit codes: 0 all seeds passed, 1 usage error, 2 a safety property was violated, 3 a healed cluster did not elect,
converge or serve in time, 4 a node or the simulator crashed, 130 interrupted. The lowest failure code is used.
`;

export interface SimArguments {
  /** The options shared by all runs. */
  readonly options: Omit<SimOptions, 'seed' | 'trace'>;
  readonly from: number;
  readonly seeds: number;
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

/** @throws UsageError */
export function parseArguments(given: readonly string[], processors: number): SimArguments {
  const values = readArguments(given, {
    seeds: integer({ min: 1, max: 1e9 }, null),
    from: integer({ min: 0, max: Number.MAX_SAFE_INTEGER }, null),
    nodes: integer({ min: 1, max: 9 }, undefined),
    'duration-ms': integer({ min: 1, max: 1e9 }, undefined),
    faults: text(null),
    intensity: decimal({ min: 0, max: 10 }, undefined),
    schedule: text(null),
    trace: text(null),
    out: text(null),
    workers: integer({ min: 1, max: 64 }, Math.min(8, processors)),
    linearizability: flag,
    shrink: flag,
    'keep-going': flag,
    json: flag,
  });
  const file = values.schedule === null ? null : readSchedule(values.schedule);
  const nodes = values.nodes ?? file?.nodes;
  const schedule = file === null ? undefined : parseSchedule(file.items);
  if (schedule !== undefined && nodes !== undefined) {
    checkQuorumLeft(schedule, nodes);
  }
  return {
    options: {
      nodes,
      durationMs: values['duration-ms'] ?? file?.durationMs,
      faults: values.faults === null ? undefined : faultsOf(values.faults, nodes),
      intensity: values.intensity,
      schedule,
      checksLinearizability: values.linearizability,
    },
    from: values.from ?? file?.seed ?? 1,
    seeds: values.seeds ?? (file === null ? 100 : 1),
    workers: values.workers,
    traceFile: values.trace,
    scheduleFile: values.schedule,
    outDirectory: values.out,
    isShrinking: values.shrink,
    keepGoing: values['keep-going'],
    isJson: values.json,
  };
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
