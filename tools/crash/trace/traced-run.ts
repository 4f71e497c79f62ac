/** Runs a crash workload under strace. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Report, readReports, type VictimTask, WORKLOAD_COMMAND } from '../support/victim.ts';
import { readTrace, TRACED_CALLS, type TracedCall } from './strace-reader.ts';

/** Available on Linux only. */
const TRACER = 'strace';

const TEXT_BYTES_MAX = 16 * 1024 * 1024;

export interface TracedRun {
  readonly task: VictimTask;
  readonly calls: readonly TracedCall[];
  /** The number of trace lines. The power can be cut at any of them. */
  readonly lineCount: number;
}

export function canTrace(): boolean {
  return spawnSync(TRACER, ['-o', '/dev/null', 'true']).status === 0;
}

/** Runs until the workload kills itself. */
export function runTraced(workload: string, killName: string, occurrence: number, seed: number): TracedRun {
  const scratch = mkdtempSync(join(tmpdir(), 'zlayer-traced-'));
  try {
    const killPoint = { name: killName, occurrence, delayUs: 0, by: 'self' } as const;
    const task: VictimTask = { workload, directory: join(scratch, 'data'), seed, killPoint };
    const output = join(scratch, 'trace');
    const [program = '', ...args] = WORKLOAD_COMMAND;
    const flags = ['-f', '-y', '-xx', '-s', String(TEXT_BYTES_MAX), '-e', `trace=${TRACED_CALLS}`, '-o', output];
    const { status, stderr } = spawnSync(TRACER, [...flags, program, ...args, JSON.stringify(task)], {
      maxBuffer: 2 ** 28,
    });
    if (status === 0) {
      throw new Error(`the workload exited before its kill point: ${String(stderr)}`);
    }
    const trace = readFileSync(output, 'latin1');
    return { task, calls: readTrace(trace), lineCount: trace.split('\n').length };
  } finally {
    rmSync(scratch, { recursive: true });
  }
}

/** Returns the reports that the process had written by this line of the trace. */
export function reportsUpTo({ calls }: TracedRun, line: number): readonly Report[] {
  const written = calls.filter((call) => isReport(call) && call.endLine <= line);
  return readReports(written.map((call) => (call.type === 'write' ? call.bytes.toString() : '')).join(''));
}

/** Checks the content too, because threads also write to pipes to wake each other. */
function isReport(call: TracedCall): boolean {
  return call.type === 'write' && call.position === null && /^[\w -]+#\d+\n$/.test(call.bytes.toString());
}
