/** Starts the child processes of tests and tools, from source and with a shared compile cache. */
import { type ChildProcess, type ChildProcessWithoutNullStreams, type Serializable, spawn } from 'node:child_process';
import { EventEmitter, on, once } from 'node:events';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { COMPILE_CACHE, SOURCE_FLAGS } from './source-flags.ts';

/** Runs this Node.js on the sources of the repository. */
export const NODE_COMMAND: readonly string[] = [process.execPath, ...SOURCE_FLAGS];

export interface NodeProcessOptions {
  /** What precedes the arguments: another program, or a wrapper and `NODE_COMMAND`. Default: `NODE_COMMAND`. */
  readonly command?: readonly string[];
  readonly cwd?: string;
  /** Added to the environment of this process. */
  readonly env?: NodeJS.ProcessEnv;
}

export type Exit = readonly [code: number | null, signal: NodeJS.Signals | null];

/**
 * Starts a process with an IPC channel. Tests use `NodeProcess`; this is for tools that supervise processes themselves.
 * @param output Where stdout and stderr go: to pipes, to those of this process, or to a file descriptor.
 */
export function launch(
  args: readonly (string | URL)[],
  { command = NODE_COMMAND, cwd, env }: NodeProcessOptions = {},
  output: 'pipe' | 'inherit' | number = 'pipe',
): ChildProcess {
  const [program = '', ...words] = [...command, ...args].map((arg) => (arg instanceof URL ? fileURLToPath(arg) : arg));
  return spawn(program, words, {
    cwd,
    env: { NODE_COMPILE_CACHE: COMPILE_CACHE, ...process.env, ...env },
    stdio: [output === 'pipe' ? 'pipe' : 'ignore', output, output, 'ipc'],
  });
}

/**
 * A child process of a test. Messages and output are recorded from the start, so nothing is missed, and a wait fails
 * with the process's error output instead of hanging if the process exits.
 */
export class NodeProcess {
  readonly child: ChildProcessWithoutNullStreams;
  /** Resolves when the process has exited and all its output has been read. */
  readonly exit: Promise<Exit>;
  readonly #messages: AsyncIterator<unknown[]>;
  readonly #lines: AsyncIterator<unknown[]>;
  readonly #output = { stdout: '', stderr: '' };
  /** Emits `change` when output was recorded, and when the process has closed its streams. */
  readonly #recorder = new EventEmitter();
  #isClosed = false;

  /**
   * @param t The test at whose end the process is killed; `null` if the caller ends it.
   * @param args The program and its arguments.
   */
  constructor(t: TestContext | null, args: readonly (string | URL)[], options: NodeProcessOptions = {}) {
    // Safe: all three streams are pipes.
    this.child = launch(args, options) as ChildProcessWithoutNullStreams;
    // Safe: these are the arguments of the event.
    this.exit = once(this.child, 'close') as Promise<unknown> as Promise<Exit>;
    this.#messages = on(this.child, 'message', { close: ['close'] });
    this.#lines = on(createInterface({ input: this.child.stdout }), 'line', { close: ['close'] });
    for (const stream of ['stdout', 'stderr'] as const) {
      this.child[stream].setEncoding('utf8').on('data', (text) => {
        this.#output[stream] += text;
        this.#recorder.emit('change');
      });
    }
    this.child.once('close', () => {
      this.#isClosed = true;
      this.#recorder.emit('change');
    });
    t?.after(() => this.kill());
  }

  /** Everything that the process has written to standard output so far. */
  get stdout(): string {
    return this.#output.stdout;
  }

  /** Everything that the process has written to standard error so far. */
  get stderr(): string {
    return this.#output.stderr;
  }

  send(message: Serializable): void {
    this.child.send(message);
  }

  /** Resolves with the next message that the process has sent. The caller knows its type. */
  async nextMessage<Message = unknown>(): Promise<Message> {
    return (await this.#next(this.#messages, 'sent a message')) as Message;
  }

  /** Resolves with the next line of standard output that matches. */
  async nextLine(pattern: RegExp = /^/): Promise<string> {
    for (;;) {
      const line = String(await this.#next(this.#lines, `printed ${pattern}`));
      if (pattern.test(line)) {
        return line;
      }
    }
  }

  /** Resolves with the first match in all standard output or, failing that, in all error output. */
  async whenPrinted(pattern: RegExp): Promise<RegExpExecArray> {
    for (;;) {
      const match = pattern.exec(this.stdout) ?? pattern.exec(this.stderr);
      if (match !== null) {
        return match;
      }
      if (this.#isClosed) {
        throw await this.#exitError(`printed ${pattern}`);
      }
      await once(this.#recorder, 'change');
    }
  }

  /** Sends a signal, unless the process has exited, and waits for its exit. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Exit> {
    this.child.kill(signal);
    return await this.exit;
  }

  async #next(events: AsyncIterator<unknown[]>, what: string): Promise<unknown> {
    const { done, value } = await events.next();
    if (done === true) {
      throw await this.#exitError(what);
    }
    return value[0];
  }

  async #exitError(what: string): Promise<Error> {
    const [code, signal] = await this.exit;
    return new Error(`the process exited with ${code ?? signal} before it ${what}:\n${this.stderr}`);
  }
}
