/** Starts child processes: modules of the harness, with an IPC channel, and system programs. */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from '../../shared/source-flags.ts';
import { MARK_VARIABLE, type RunMark, workDirectory } from '../cleanup/run-mark.ts';
import { canRun } from './run-program.ts';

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
  readonly #mark: RunMark;
  /** A command prefix that makes the kernel kill a child, even a paused one, when its parent dies. May be empty. */
  readonly #deathBond: readonly string[];
  readonly #children = new Set<ChildProcess>();

  static async open(mark: RunMark): Promise<Launcher> {
    const bond = ['setpriv', '--pdeathsig', 'KILL'];
    return new Launcher(mark, (await canRun('setpriv', ['--pdeathsig', 'KILL', 'true'])) ? bond : []);
  }

  private constructor(mark: RunMark, deathBond: readonly string[]) {
    this.#mark = mark;
    this.#deathBond = deathBond;
  }

  launch({ module, args = [], namespace = null, environment = {}, logFile }: LaunchOptions): ChildProcess {
    const path = fileURLToPath(new URL(`../${module}`, import.meta.url));
    const line = [
      ...this.#deathBond,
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
          NODE_COMPILE_CACHE: join(workDirectory(this.#mark), 'compile-cache'),
          ...environment,
          [MARK_VARIABLE]: this.#mark,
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
