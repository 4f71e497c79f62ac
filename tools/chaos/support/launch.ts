/** Starts child processes: modules of the harness, with an IPC channel, and system programs. */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from '../../shared/source-flags.ts';
import { RUN_ID_VARIABLE, type RunId, workDirectory } from '../cleanup/run-id.ts';

/**
 * Runs a system program, and resolves with its standard output.
 * @throws Error if the program is missing or fails
 */
export async function runProgram(program: string, args: readonly string[], input = ''): Promise<string> {
  const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'pipe'] });
  const output: Buffer[] = [];
  const errors: Buffer[] = [];
  child.stdout.on('data', (chunk: Buffer) => output.push(chunk));
  child.stderr.on('data', (chunk: Buffer) => errors.push(chunk));
  // Ignore EPIPE from a program that exits early: its exit code reports the failure.
  child.stdin.on('error', () => undefined);
  child.stdin.end(input);
  const code = await new Promise<number | null>((resolve, reject) => {
    child.once('error', reject);
    child.once('close', resolve);
  });
  if (code === 0) {
    return Buffer.concat(output).toString('utf8');
  }
  const detail = Buffer.concat(errors).toString('utf8').trim();
  throw new Error(`${program} ${args.join(' ')} failed with code ${String(code)}: ${detail}`);
}

/** Runs a system program, and resolves with true if it exits with code 0. */
export async function canRun(program: string, args: readonly string[]): Promise<boolean> {
  try {
    await runProgram(program, args);
    return true;
  } catch {
    return false;
  }
}

export interface LaunchOptions {
  /** The path relative to `tools/chaos`, for example `cluster/node-process.ts`. */
  readonly module: string;
  readonly args?: readonly string[];
  /** The network namespace, or `null` for that of this process. */
  readonly namespace?: string | null;
  readonly environment?: Readonly<Record<string, string>>;
  /** The file to which stdout and stderr are appended. */
  readonly logFile: string;
}

export class Launcher {
  readonly #runId: RunId;
  /** A command prefix that makes the kernel kill a child, even a paused one, when its parent dies. May be empty. */
  readonly #killWithParent: readonly string[];
  readonly #children = new Set<ChildProcess>();

  static async open(runId: RunId): Promise<Launcher> {
    const prefix = ['setpriv', '--pdeathsig', 'KILL'];
    return new Launcher(runId, (await canRun('setpriv', ['--pdeathsig', 'KILL', 'true'])) ? prefix : []);
  }

  private constructor(runId: RunId, killWithParent: readonly string[]) {
    this.#runId = runId;
    this.#killWithParent = killWithParent;
  }

  launch({ module, args = [], namespace = null, environment = {}, logFile }: LaunchOptions): ChildProcess {
    const path = fileURLToPath(new URL(`../${module}`, import.meta.url));
    const line = [
      ...this.#killWithParent,
      ...(namespace === null ? [] : ['nsenter', `--net=/run/netns/${namespace}`]),
      process.execPath,
      ...SOURCE_FLAGS,
      path,
      ...args,
    ];
    const log = openSync(logFile, 'a');
    try {
      // Safe: the command always includes the path of Node.js.
      const child = spawn(line[0] as string, line.slice(1), {
        stdio: ['ignore', log, log, 'ipc'],
        env: {
          ...process.env,
          // A shared compile cache makes the frequent restarts faster.
          NODE_COMPILE_CACHE: join(workDirectory(this.#runId), 'compile-cache'),
          ...environment,
          [RUN_ID_VARIABLE]: this.#runId,
        },
      });
      this.#children.add(child);
      child.once('exit', () => this.#children.delete(child));
      return child;
    } finally {
      closeSync(log);
    }
  }

  /** Kills all children. This covers systems without /proc, where the sweep cannot find them. */
  killAll(): void {
    for (const child of this.#children) {
      child.kill('SIGKILL');
    }
  }
}
