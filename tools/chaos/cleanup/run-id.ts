/** The run ID. It tags every resource of a run, so that the resource can be found and removed later. */
import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** The environment variable that holds the run ID in every child process. */
export const RUN_ID_VARIABLE = 'CHAOS_RUN_ID';

/** Names of namespaces and directories start with this prefix, followed by the run ID. */
export const PREFIX = 'zlayer-chaos-';

/** The PID of the run and the start time of that process. The PID alone is ambiguous, because PIDs are reused. */
export type RunId = string;

export function ownRunId(): RunId {
  return runIdOf(process.pid);
}

/** Returns the `authToken` of a run's cluster. It only keeps runs apart, but must have the minimum length. */
export function tokenOf(run: string): string {
  return `token-of-chaos-run-${run}`;
}

/** Returns the run ID of a running process. */
export function runIdOf(pid: number): RunId {
  return `${pid}-${startTimeOf(pid)}`;
}

/** Returns the run ID in a name or path, or `null` if there is none. */
export function runIdIn(text: string): RunId | null {
  return new RegExp(`${PREFIX}(\\d+-\\d+)`).exec(text)?.[1] ?? null;
}

/** True if the main process of the run is still alive. */
export function isOwnerAlive(runId: RunId): boolean {
  const [pid = '', startTime = ''] = runId.split('-');
  try {
    process.kill(Number(pid), 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
  return startTimeOf(Number(pid)) === startTime;
}

/** Returns the directory for the run's disks, sockets and data. */
export function workDirectory(runId: RunId): string {
  return join(tmpdir(), `${PREFIX}${runId}`);
}

/** Returns the start time in clock ticks since boot, or '0' if it is unavailable. */
function startTimeOf(pid: number): string {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // The command name is in parentheses, and may itself contain spaces and parentheses.
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? '0';
  } catch {
    return '0';
  }
}
