/** Starts `log-process.ts` as a child process. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { LogReport, LogTask } from './log-process.ts';

const PROGRAM = new URL('log-process.ts', import.meta.url).pathname;
const NODE = [process.execPath, '--conditions=zlayer-source', '--disable-warning=ExperimentalWarning', PROGRAM];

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
  t.after(() => rmSync(directory, { recursive: true, force: true }));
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

function startLogProcess(task: LogTask, { before = ':', mayMount = false }: LogProcessStart = {}): ChildProcess {
  const command = [...NODE, JSON.stringify(task)].map((word) => `'${word}'`).join(' ');
  const shell = ['sh', '-c', `${before} && exec ${command}`];
  const [program = '', ...words] = mayMount ? [...OWN_MOUNTS, ...shell] : shell;
  return spawn(program, words, { stdio: ['ignore', 'pipe', 'pipe'] });
}

export async function runLogProcess(task: LogTask, start?: LogProcessStart): Promise<LogProcessEnd> {
  return await endOf(startLogProcess(task, start));
}

async function endOf(child: ChildProcess): Promise<LogProcessEnd> {
  const [stdout, stderr] = [child.stdout, child.stderr].map(collectText);
  return await new Promise((resolve, reject) => {
    child.on('error', reject);
    child.on('close', (exitCode, signal) => {
      const line = stdout?.text().trim() ?? '';
      // Safe: the program prints a `LogReport`.
      const report = line === '' ? null : (JSON.parse(line) as LogReport);
      resolve({ exitCode, signal, report, stderr: stderr?.text() ?? '' });
    });
  });
}

function collectText(stream: NodeJS.ReadableStream | null): { text(): string } {
  let text = '';
  stream?.on('data', (chunk) => {
    text += String(chunk);
  });
  return { text: () => text };
}
