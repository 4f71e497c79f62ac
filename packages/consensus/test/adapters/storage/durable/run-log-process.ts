/** Starts `log-process.ts` as a child process. */

import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { NODE_COMMAND, NodeProcess } from '../../../../../../test/support/node-process.ts';
import type { LogReport, LogTask } from './log-process.ts';

const PROGRAM = new URL('log-process.ts', import.meta.url).pathname;

export interface LogProcessEnd {
  readonly signal: NodeJS.Signals | null;
  readonly exitCode: number | null;
  /** `null` if the process exited without printing a report. */
  readonly report: LogReport | null;
  readonly stderr: string;
}

/** Creates a world-readable directory that is removed when the test ends. */
export function temporaryDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-faults-'));
  chmodSync(directory, 0o755);
  // This hook runs before those that end the test's processes, which may still create a file.
  t.after(() => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
  return directory;
}

export interface LogProcessStart {
  /** Shell commands to run before the process starts. */
  readonly before?: string;
  /** Runs the process in a private mount namespace. Requires `canMount()`. */
  readonly mayMount?: boolean;
}

const OWN_MOUNTS = ['unshare', '--map-root-user', '--mount'];

/** True if this system supports unprivileged mount namespaces. */
export function canMount(): boolean {
  const [program = '', ...words] = [...OWN_MOUNTS, 'sh', '-c', 'mount -t tmpfs tmpfs /mnt'];
  return spawnSync(program, words).status === 0;
}

export async function runLogProcess(task: LogTask, start: LogProcessStart = {}): Promise<LogProcessEnd> {
  const { before = ':', mayMount = false } = start;
  const command = [...(mayMount ? OWN_MOUNTS : []), 'sh', '-c', `${before} && exec "$0" "$@"`, ...NODE_COMMAND];
  const child = new NodeProcess(null, [PROGRAM, JSON.stringify(task)], { command });
  const [exitCode, signal] = await child.exit;
  const line = child.stdout.trim();
  // Safe: the program prints a `LogReport`.
  const report = line === '' ? null : (JSON.parse(line) as LogReport);
  return { exitCode, signal, report, stderr: child.stderr };
}
