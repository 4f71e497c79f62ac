/** The command line of the simulator. */
import { readFileSync } from 'node:fs';
import { decimal, flag, integer, readArguments, text } from '../../shared/arguments.ts';
import { UsageError } from '../../shared/usage-error.ts';
import { DEFAULT_DURATION_MS, type SimOptions } from '../run/sim-options.ts';
import { checkQuorumLeft, parseSchedule, ScheduleError } from '../schedule/check-schedule.ts';
import { DESTRUCTIVE_KINDS, FAULT_KINDS, type FaultKind } from '../schedule/fault-item.ts';

export const HELP: string = `Runs simulated clusters, one seed after the other, and checks that they keep what Raft promises.

  npm run sim -- [options]

  --seeds N          how many seeds to run (default 100)
  --from S           the first of them (default 1)
  --nodes N          nodes at the start, 1 to 9 (default: drawn from the seed)
  --duration-ms MS   virtual time with faults (default ${DEFAULT_DURATION_MS})
  --faults LIST      kinds of faults, comma-separated (default: all, each seed has some), of
                     ${FAULT_KINDS.slice(0, 12).join(', ')},
                     ${FAULT_KINDS.slice(12).join(', ')}
  --intensity X      how often faults happen, 0 to 10 (default 1; 0: no faults)
  --schedule FILE    exactly the faults of this file, as a failure wrote it; its seed, nodes and duration, too
  --trace FILE       write what happens in the only seed, or in the first that fails, to this file
  --linearizability  check what clients saw without knowing the log, too; takes much longer
  --shrink           make the schedule of the first failure small
  --out DIRECTORY    where traces, schedules and timelines of failures go (default: the directory for temporary files)
  --workers N        processes to run seeds in (default: one for each processor, 8 at most)
  --keep-going       go on after a failure
  --json             print the results as JSON on the standard output
  --help             print this

Exit codes: 0 all seeds passed, 1 wrong usage, 2 a safety property was violated, 3 a healed cluster did not elect,
converge or serve in time, 4 a node or the simulator broke, 130 interrupted. Of several failures the first code counts.
`;

export interface SimArguments {
  /** What all runs have in common. */
  readonly options: Omit<SimOptions, 'seed' | 'trace'>;
  readonly from: number;
  readonly seeds: number;
  readonly workers: number;
  readonly traceFile: string | null;
  /** Where the schedule was read. */
  readonly scheduleFile: string | null;
  readonly outDirectory: string | null;
  readonly isShrinking: boolean;
  readonly isGoingOn: boolean;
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
    isGoingOn: values['keep-going'],
    isJson: values.json,
  };
}

function faultsOf(list: string, nodes: number | undefined): readonly FaultKind[] {
  const names = list.split(',').map((name) => name.trim());
  const unknown = names.filter((name) => !FAULT_KINDS.some((kind) => kind === name));
  if (unknown.length > 0) {
    throw new UsageError(`no such fault: ${unknown.join(', ')}; there are ${FAULT_KINDS.join(', ')}`);
  }
  const kinds = FAULT_KINDS.filter((kind) => names.includes(kind));
  const isPossible = nodes === undefined || nodes >= 3 || kinds.some((kind) => !DESTRUCTIVE_KINDS.has(kind));
  if (isPossible) {
    return kinds;
  }
  throw new UsageError(`with ${nodes} nodes no quorum is left after ${kinds.join(', ')}: start with 3 or more`);
}

function readSchedule(path: string): ScheduleFile {
  let content: unknown;
  try {
    content = JSON.parse(readFileSync(path, 'utf8'));
  } catch (error) {
    throw new UsageError(
      `the schedule '${path}' can't be read: ${error instanceof Error ? error.message : String(error)}`,
    );
  }
  if (typeof content !== 'object' || content === null || !('items' in content)) {
    throw new ScheduleError([`'${path}' has no items`]);
  }
  for (const name of ['seed', 'nodes', 'durationMs'] as const) {
    const value: unknown = (content as Record<string, unknown>)[name];
    if (value !== undefined && !(Number.isSafeInteger(value) && (value as number) >= 0)) {
      throw new ScheduleError([`${name} must be an integer that is not negative`]);
    }
  }
  // The items are checked by their own reader.
  return content as ScheduleFile;
}
