/**
 * A Node.js child process for tests. Messages and lines are queued from the start, so none is missed, and a wait fails
 * with the process's error output instead of hanging if the process exits.
 */
import { type ChildProcessWithoutNullStreams, type Serializable, spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { SOURCE_FLAGS } from './source-flags.ts';

export interface NodeProcessOptions {
  readonly cwd?: string;
  /** Added to the environment of this process. */
  readonly env?: NodeJS.ProcessEnv;
}

export type Exit = readonly [code: number | null, signal: NodeJS.Signals | null];

export class NodeProcess {
  readonly child: ChildProcessWithoutNullStreams;
  /** Resolves when the process has exited and all its output has been read. */
  readonly exit: Promise<Exit>;
  readonly #messages: AsyncIterator<unknown[]>;
  readonly #lines: AsyncIterator<unknown[]>;
  #stderr = '';

  /** `args` are the program and its arguments. The process is killed when the test ends. */
  constructor(t: TestContext, args: readonly (string | URL)[], { cwd, env }: NodeProcessOptions = {}) {
    const words = args.map((arg) => (arg instanceof URL ? fileURLToPath(arg) : arg));
    // Safe: all three streams are pipes.
    this.child = spawn(process.execPath, [...SOURCE_FLAGS, ...words], {
      cwd,
      env: { ...process.env, ...env },
      stdio: ['pipe', 'pipe', 'pipe', 'ipc'],
    }) as ChildProcessWithoutNullStreams;
    // Safe: these are the arguments of the event.
    this.exit = once(this.child, 'close') as Promise<unknown> as Promise<Exit>;
    this.#messages = on(this.child, 'message', { close: ['close'] });
    this.#lines = on(createInterface({ input: this.child.stdout }), 'line', { close: ['close'] });
    this.child.stderr.on('data', (bytes) => {
      this.#stderr += bytes;
    });
    t.after(() => this.kill());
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

  /** Sends a signal, unless the process has exited, and waits for its exit. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Exit> {
    this.child.kill(signal);
    return await this.exit;
  }

  async #next(events: AsyncIterator<unknown[]>, what: string): Promise<unknown> {
    const { done, value } = await events.next();
    if (done === true) {
      const [code, signal] = await this.exit;
      throw new Error(`the process exited with ${code ?? signal} before it ${what}:\n${this.#stderr}`);
    }
    return value[0];
  }
}
