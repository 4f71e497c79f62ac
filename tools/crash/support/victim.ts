/** Runs a workload in a child process and kills it at its kill point. */
import { execFileSync, spawn } from 'node:child_process';
import { SOURCE_FLAGS } from '../../shared/source-flags.ts';
import { type KillPoint, spin } from './kill-point.ts';

export interface Report {
  readonly name: string;
  readonly number: number;
}

/** The input of the child process. */
export interface VictimTask {
  readonly workload: string;
  readonly directory: string;
  readonly seed: number;
  readonly killPoint: KillPoint;
}

/** Reported by a workload that has finished and is waiting to be killed. */
export const FINISHED = 'finished';

/** A process that has neither finished nor been killed after this time is considered hung. */
const TIME_LIMIT_MS = 180_000;

const PROGRAM = new URL('../workload-process.ts', import.meta.url).pathname;

/** The command line of the child process. Append the task as JSON. */
export const WORKLOAD_COMMAND: readonly string[] = [process.execPath, ...SOURCE_FLAGS, PROGRAM];

/** Fills the compile cache for later processes, which are killed before they could write it. */
export function makeCompileCache(directory: string): void {
  const env = { ...process.env, NODE_COMPILE_CACHE: directory };
  const [program = '', ...args] = WORKLOAD_COMMAND;
  execFileSync(program, [...args, JSON.stringify(null)], { env });
}

/**
 * Resolves with all reports of the process once it is dead.
 * @param onKill Called right after the parent sends SIGKILL, while the last writes may still be in flight.
 * @throws Error if the process hangs, or ends in any other way
 */
export async function runVictim(
  task: VictimTask,
  compileCache: string,
  onKill?: () => void,
): Promise<readonly Report[]> {
  const [program = '', ...args] = WORKLOAD_COMMAND;
  const child = spawn(program, [...args, JSON.stringify(task)], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, NODE_COMPILE_CACHE: compileCache },
  });
  const reports: Report[] = [];
  let stderr = '';
  let hangs = false;
  const timer = setTimeout(() => {
    hangs = true;
    child.kill('SIGKILL');
  }, TIME_LIMIT_MS);
  child.stderr.on('data', (bytes) => {
    stderr += bytes;
  });
  const shouldDie = killRule(task.killPoint);
  const lines = new LineReader();
  child.stdout.on('data', (bytes) => {
    for (const report of lines.push(String(bytes))) {
      reports.push(report);
      if (shouldDie(report)) {
        child.kill('SIGKILL');
        onKill?.();
      }
    }
  });
  await new Promise<void>((resolve, reject) => {
    child.on('error', reject);
    child.on('close', (code, signal) => {
      clearTimeout(timer);
      if (signal === 'SIGKILL' && !hangs) {
        resolve();
      } else {
        reject(
          new Error(
            hangs ? hanging(reports) : `the process exited unexpectedly (code ${code}, signal ${signal}):\n${stderr}`,
          ),
        );
      }
    });
  });
  return reports;
}

/** Returns a predicate that is true at the report that triggers the kill, after spinning for the delay. */
function killRule(killPoint: KillPoint): (report: Report) => boolean {
  let occurrences = 0;
  return ({ name }) => {
    if (name === FINISHED) {
      return true;
    }
    if (killPoint.by !== 'parent' || name !== killPoint.name) {
      return false;
    }
    occurrences += 1;
    if (occurrences !== killPoint.occurrence) {
      return false;
    }
    spin(killPoint.delayUs);
    return true;
  };
}

function hanging(reports: readonly Report[]): string {
  const { name, number } = reports.at(-1) ?? { name: 'nothing', number: 0 };
  return `the process did not finish within ${TIME_LIMIT_MS} ms; its last report was '${name} ${number}'`;
}

/** Parses the output of a `Reporter`. */
export function readReports(text: string): readonly Report[] {
  return new LineReader().push(text);
}

class LineReader {
  #rest = '';

  push(text: string): Report[] {
    const lines = (this.#rest + text).split('\n');
    this.#rest = lines.pop() ?? '';
    return lines.map((line) => {
      const end = line.lastIndexOf('#');
      return { name: line.slice(0, end), number: Number(line.slice(end + 1)) };
    });
  }
}
