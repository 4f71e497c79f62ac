/** Starts child processes: modules of the harness, with an IPC channel, and system programs. */

import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { launch } from '../../../test/support/node-process.ts';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { RUN_ID_VARIABLE, type RunId } from '../cleanup/run-id.ts';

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

export interface LaunchOptions extends SpawnOptions {
  /** The path relative to `tools/chaos`, for example `cluster/node-process.ts`. */
  readonly module: string;
  readonly args?: readonly string[];
  /** The Node.js executable. Default: that of this process. */
  readonly node?: string | undefined;
}

interface SpawnOptions {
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
  /** A command prefix that gives a child in a network namespace the files of `useResolverFiles`. May be empty. */
  #withResolverFiles: readonly string[] = [];
  readonly #children = new Set<ChildProcess>();

  static async open(runId: RunId): Promise<Launcher> {
    const prefix = ['setpriv', '--pdeathsig', 'KILL'];
    return new Launcher(runId, (await canRun('setpriv', ['--pdeathsig', 'KILL', 'true'])) ? prefix : []);
  }

  private constructor(runId: RunId, killWithParent: readonly string[]) {
    this.#runId = runId;
    this.#killWithParent = killWithParent;
  }

  launch({ module, args = [], node = process.execPath, ...options }: LaunchOptions): ChildProcess {
    return this.spawn([node, ...SOURCE_FLAGS, new URL(`../${module}`, import.meta.url), ...args], options);
  }

  /** From now on, children in a network namespace see the files `hosts` and `resolv.conf` of this folder in /etc. */
  useResolverFiles(folder: string): void {
    const script = 'for name in hosts resolv.conf; do mount --bind "$0/$name" "/etc/$name" || exit; done; exec "$@"';
    this.#withResolverFiles = ['unshare', '--mount', 'sh', '-c', script, folder];
  }

  /** Starts any program. */
  spawn(words: readonly (string | URL)[], { namespace = null, environment, logFile }: SpawnOptions): ChildProcess {
    const entering = namespace === null ? [] : ['nsenter', `--net=/run/netns/${namespace}`, ...this.#withResolverFiles];
    const command = [...this.#killWithParent, ...entering];
    const env = { ...environment, [RUN_ID_VARIABLE]: this.#runId };
    const log = openSync(logFile, 'a');
    try {
      const child = launch(words, { command, env }, log);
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
