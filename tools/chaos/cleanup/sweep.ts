/** Finds the processes, namespaces, mounts and directories of a run by its run ID, and removes them. */

import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { canRun } from '../support/launch.ts';
import { isOwnerAlive, ownRunId, PREFIX, RUN_ID_VARIABLE, type RunId, runIdIn, workDirectory } from './run-id.ts';

const NAMESPACE_FOLDER = '/run/netns';

/** How long to wait for killed processes to exit. Their resources cannot be removed until then. */
const EXIT_TIMEOUT_MS = 5000;
const POLL_MS = 10;

/** Removes all resources of the run, and returns a description of each. */
export async function sweepRun(runId: RunId): Promise<readonly string[]> {
  const removed: string[] = [];
  for (const pid of await killProcesses(runId)) {
    removed.push(`process ${pid}`);
  }
  for (const name of namespacesOf(runId)) {
    // Ignore failures: another sweep may be running concurrently.
    await canRun('ip', ['netns', 'delete', name]);
    removed.push(`namespace ${name}`);
  }
  for (const path of mountsOf(runId)) {
    await canRun('umount', ['--lazy', path]);
    removed.push(`mount ${path}`);
  }
  if (entriesOf(tmpdir()).includes(`${PREFIX}${runId}`)) {
    await rm(workDirectory(runId), { recursive: true, force: true });
    removed.push(`directory ${workDirectory(runId)}`);
  }
  return removed;
}

/** Sweeps all runs whose main process has exited. */
export async function sweepDeadRuns(): Promise<readonly string[]> {
  const dead = [...findRunIds()].filter((runId) => runId !== ownRunId() && !isOwnerAlive(runId));
  const removed: string[] = [];
  for (const runId of dead) {
    removed.push(...(await sweepRun(runId)));
  }
  return removed;
}

/** Lists the resources that `sweepRun` would remove now. */
export function leftoversOf(runId: RunId): readonly string[] {
  return [
    ...processesOf(runId).map((pid) => `process ${pid}`),
    ...namespacesOf(runId).map((name) => `namespace ${name}`),
    ...mountsOf(runId).map((path) => `mount ${path}`),
    ...entriesOf(tmpdir()).filter((name) => name === `${PREFIX}${runId}`),
  ];
}

/** Kills, by PID, only the processes that carry the run ID. */
async function killProcesses(runId: RunId): Promise<readonly number[]> {
  const pids = processesOf(runId);
  for (const pid of pids) {
    kill(pid);
  }
  const deadlineMs = performance.now() + EXIT_TIMEOUT_MS;
  while (processesOf(runId).length > 0 && performance.now() < deadlineMs) {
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

function processesOf(runId: RunId): readonly number[] {
  return processIds().filter((pid) => pid !== process.pid && runIdOfProcess(pid) === runId);
}

function runIdOfProcess(pid: number): RunId | null {
  try {
    const environment = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
    const own = environment.find((line) => line.startsWith(`${RUN_ID_VARIABLE}=`));
    return own === undefined ? null : own.slice(RUN_ID_VARIABLE.length + 1);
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

function namespacesOf(runId: RunId): readonly string[] {
  return entriesOf(NAMESPACE_FOLDER).filter((name) => name.startsWith(`${PREFIX}${runId}-`));
}

/** Returns the mount points of the run, most recently mounted first. */
function mountsOf(runId: RunId): readonly string[] {
  return mountPoints().filter((path) => path.includes(`/${PREFIX}${runId}/`));
}

function mountPoints(): readonly string[] {
  try {
    const lines = readFileSync('/proc/self/mounts', 'utf8').split('\n');
    return lines.flatMap((line) => line.split(' ')[1] ?? []).toReversed();
  } catch {
    return [];
  }
}

function findRunIds(): ReadonlySet<RunId> {
  const names = [...entriesOf(NAMESPACE_FOLDER), ...mountPoints(), ...entriesOf(tmpdir())];
  const runIds = names.flatMap((text) => runIdIn(text) ?? []);
  return new Set([
    ...runIds,
    ...processIds().flatMap((pid) => (pid === process.pid ? [] : (runIdOfProcess(pid) ?? []))),
  ]);
}

function entriesOf(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}

const SWEEP_PROCESS = fileURLToPath(new URL('./sweep-process.ts', import.meta.url));
const FLAGS = [SWEEP_PROCESS];

/** Starts a watcher that sweeps the run if this process is killed. It has its own process group, and no run ID. */
export function startWatcher(runId: RunId): void {
  const watcher = spawn(process.execPath, [...FLAGS, runId, '--wait'], {
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    detached: true,
  });
  watcher.on('error', () => undefined);
  watcher.unref();
  watcher.channel?.unref();
}

/**
 * Sweeps the run synchronously, so that this process cannot create anything new in the meantime.
 * @returns False if something could not be removed.
 */
export function sweepNow(runId: RunId): boolean {
  return spawnSync(process.execPath, [...FLAGS, runId], { stdio: 'ignore' }).status === 0;
}
