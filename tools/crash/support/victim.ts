/** Runs a workload in a child process and kills it at its kill point. */
import { NodeProcess } from '../../../test/support/node-process.ts';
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

let isCompiled = false;

/** Fills the compile cache for later processes, which are killed before they could write it. */
export async function fillCompileCache(): Promise<void> {
  if (!isCompiled) {
    await new NodeProcess(null, [PROGRAM, JSON.stringify(null)]).exit;
    isCompiled = true;
  }
}

/**
 * Resolves with all reports of the process once it is dead.
 * @param onKill Called right after the parent sends SIGKILL, while the last writes may still be in flight.
 * @throws Error if the process hangs, or ends in any other way
 */
export async function runVictim(task: VictimTask, onKill?: () => void): Promise<readonly Report[]> {
  const victim = new NodeProcess(null, [PROGRAM, JSON.stringify(task)]);
  const { child } = victim;
  const reports: Report[] = [];
  let hangs = false;
  const timer = setTimeout(() => {
    hangs = true;
    child.kill('SIGKILL');
  }, TIME_LIMIT_MS);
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
  const [code, signal] = await victim.exit.finally(() => clearTimeout(timer));
  if (hangs) {
    throw new Error(hanging(reports));
  }
  if (signal !== 'SIGKILL') {
    throw new Error(`the process exited unexpectedly (code ${code}, signal ${signal}):\n${victim.stderr}`);
  }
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
