/** Writes the files and commands needed to investigate a failed seed. */
import { createWriteStream, mkdirSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { finished } from 'node:stream/promises';
import { renderTimeline } from '../../../packages/testing/src/linearizability/render/timeline.ts';
import { shrink } from '../run/shrink.ts';
import type { SimOptions, SimResult } from '../run/sim-options.ts';
import { runGuarded } from './run-guarded.ts';
import type { SimArguments } from './sim-arguments.ts';

export interface FailureFiles {
  readonly traceFile: string;
  readonly scheduleFile: string;
  /** The HTML timeline of a linearizability violation, or `null` if clients observed none. */
  readonly timelineFile: string | null;
  readonly result: SimResult;
}

/** Reruns a failed seed with tracing, after shrinking its schedule if requested. */
export async function reportFailure(
  args: SimArguments,
  seed: number,
  print: (text: string) => void,
): Promise<FailureFiles> {
  const options: SimOptions = { ...args.options, seed };
  let failed = await runGuarded(options);
  if (args.isShrinking && failed.outcome !== 'ok') {
    print(`shrinking a schedule of ${failed.schedule.length} faults`);
    const onRun = ({ runs, items }: { runs: number; items: number }): void => {
      if (runs % 20 === 0) {
        print(`${runs} runs, ${items} faults left`);
      }
    };
    const shrunk = await shrink({ options, failed, onRun });
    failed = shrunk.result;
    print(`${failed.schedule.length} faults are left after ${shrunk.runs} runs`);
  }
  const directory = args.outDirectory ?? tmpdir();
  mkdirSync(directory, { recursive: true });
  const traceFile = args.traceFile ?? join(directory, `sim-${seed}.trace`);
  const scheduleFile = join(directory, `sim-${seed}.json`);
  const { schedule, nodes, durationMs } = failed;
  const content = { seed, nodes, durationMs, items: schedule };
  writeFileSync(scheduleFile, `${JSON.stringify(content, null, 2)}\n`);
  // Also check linearizability: if clients could observe the violation, the timeline is the clearest explanation.
  const again: SimOptions = { ...options, schedule, nodes, durationMs, checksLinearizability: true };
  const result = await traceSeed(again, traceFile);
  return { traceFile, scheduleFile, timelineFile: writeTimeline(result, join(directory, `sim-${seed}.html`)), result };
}

/** Writes the timeline of a linearizability violation. Returns `null` if there is none or the check was not run. */
export function writeTimeline({ seed, linearizability }: SimResult, file: string): string | null {
  if (linearizability?.verdict !== 'violation') {
    return null;
  }
  const title = `Seed ${seed}: not linearizable`;
  writeFileSync(file, renderTimeline(linearizability.violation, { title, timeUnit: 'virtual ms' }));
  return file;
}

/** Runs a seed and writes its trace to a file. */
export async function traceSeed(options: SimOptions, traceFile: string): Promise<SimResult> {
  const stream = createWriteStream(traceFile);
  let chunk: string[] = [];
  const flush = (): void => {
    stream.write(chunk.join(''));
    chunk = [];
  };
  const trace = (line: string): void => {
    chunk.push(`${line}\n`);
    if (chunk.length >= 1000) {
      flush();
    }
  };
  const result = await runGuarded({ ...options, trace });
  flush();
  stream.end();
  await finished(stream);
  return result;
}

/** Returns the command that reproduces the failure. */
export function replayCommand(args: SimArguments, seed: number): string {
  const { workload, nodes, durationMs, faults, intensity, checksLinearizability } = args.options;
  const parts = [
    `npm run sim -- --seeds 1 --from ${seed}`,
    ...(workload === undefined ? [] : [`--workload ${workload}`]),
    ...(nodes === undefined ? [] : [`--nodes ${nodes}`]),
    ...(durationMs === undefined ? [] : [`--duration-ms ${durationMs}`]),
    ...(faults === undefined ? [] : [`--faults ${faults.join(',')}`]),
    ...(intensity === undefined ? [] : [`--intensity ${intensity}`]),
    ...(args.scheduleFile === null ? [] : [`--schedule ${args.scheduleFile}`]),
    ...(checksLinearizability === true ? ['--linearizability'] : []),
  ];
  return parts.join(' ');
}

/** Returns the command that shrinks the failing schedule, or runs it if it is already shrunk. */
export function shrinkCommand({ options, isShrinking }: SimArguments, scheduleFile: string): string {
  const parts = [
    `npm run sim -- --schedule ${scheduleFile}`,
    ...(options.workload === undefined ? [] : [`--workload ${options.workload}`]),
    ...(options.checksLinearizability === true ? ['--linearizability'] : []),
    ...(isShrinking ? [] : ['--shrink']),
  ];
  return parts.join(' ');
}
