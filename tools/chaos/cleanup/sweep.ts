/** Finds the processes, namespaces, mounts and directories of a run by its run ID, and removes them. */
import { readdirSync, readFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { canRun } from '../support/run-program.ts';
import { isOwnerAlive, MARK_VARIABLE, markIn, ownMark, PREFIX, type RunMark, workDirectory } from './run-mark.ts';

const NAMESPACE_FOLDER = '/run/netns';

/** How long to wait for killed processes to exit. Their resources cannot be removed until then. */
const DEATH_MS = 5000;
const POLL_MS = 10;

/** Removes all resources of the run, and returns a description of each. */
export async function sweepRun(mark: RunMark): Promise<readonly string[]> {
  const removed: string[] = [];
  for (const pid of await killProcesses(mark)) {
    removed.push(`process ${pid}`);
  }
  for (const name of namespacesOf(mark)) {
    // Ignore failures: another sweep may be running concurrently.
    await canRun('ip', ['netns', 'delete', name]);
    removed.push(`namespace ${name}`);
  }
  for (const path of mountsOf(mark)) {
    await canRun('umount', ['--lazy', path]);
    removed.push(`mount ${path}`);
  }
  if (entriesOf(tmpdir()).includes(`${PREFIX}${mark}`)) {
    await rm(workDirectory(mark), { recursive: true, force: true });
    removed.push(`directory ${workDirectory(mark)}`);
  }
  return removed;
}

/** Sweeps all runs whose main process has exited. */
export async function sweepDeadRuns(): Promise<readonly string[]> {
  const dead = [...findMarks()].filter((mark) => mark !== ownMark() && !isOwnerAlive(mark));
  const removed: string[] = [];
  for (const mark of dead) {
    removed.push(...(await sweepRun(mark)));
  }
  return removed;
}

/** Lists the resources that `sweepRun` would remove now. */
export function leftoversOf(mark: RunMark): readonly string[] {
  return [
    ...processesOf(mark).map((pid) => `process ${pid}`),
    ...namespacesOf(mark).map((name) => `namespace ${name}`),
    ...mountsOf(mark).map((path) => `mount ${path}`),
    ...entriesOf(tmpdir()).filter((name) => name === `${PREFIX}${mark}`),
  ];
}

/** Kills, by PID, only the processes that carry the run ID. */
async function killProcesses(mark: RunMark): Promise<readonly number[]> {
  const pids = processesOf(mark);
  for (const pid of pids) {
    kill(pid);
  }
  const deadlineMs = performance.now() + DEATH_MS;
  while (processesOf(mark).length > 0 && performance.now() < deadlineMs) {
    await delay(POLL_MS);
  }
  return pids;
}

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The process has already exited.
  }
}

function processesOf(mark: RunMark): readonly number[] {
  return processIds().filter((pid) => pid !== process.pid && markOfProcess(pid) === mark);
}

function markOfProcess(pid: number): RunMark | null {
  try {
    const environment = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
    const own = environment.find((line) => line.startsWith(`${MARK_VARIABLE}=`));
    return own === undefined ? null : own.slice(MARK_VARIABLE.length + 1);
  } catch {
    // The process has exited, or belongs to another user.
    return null;
  }
}

function processIds(): readonly number[] {
  return entriesOf('/proc')
    .map(Number)
    .filter((pid) => Number.isSafeInteger(pid));
}

function namespacesOf(mark: RunMark): readonly string[] {
  return entriesOf(NAMESPACE_FOLDER).filter((name) => name.startsWith(`${PREFIX}${mark}-`));
}

/** Returns the mount points of the run, most recently mounted first. */
function mountsOf(mark: RunMark): readonly string[] {
  return mountPoints().filter((path) => path.includes(`/${PREFIX}${mark}/`));
}

function mountPoints(): readonly string[] {
  try {
    const lines = readFileSync('/proc/self/mounts', 'utf8').split('\n');
    return lines.flatMap((line) => line.split(' ')[1] ?? []).toReversed();
  } catch {
    return [];
  }
}

function findMarks(): ReadonlySet<RunMark> {
  const places = [...entriesOf(NAMESPACE_FOLDER), ...mountPoints(), ...entriesOf(tmpdir())];
  const marks = places.flatMap((text) => markIn(text) ?? []);
  return new Set([...marks, ...processIds().flatMap((pid) => (pid === process.pid ? [] : (markOfProcess(pid) ?? [])))]);
}

function entriesOf(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}
