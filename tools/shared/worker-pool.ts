/** Processes that answer the same commands, each one at a time: as many are started as are asked at the same time. */
import { type ChildProcess, fork } from 'node:child_process';
import { Asker, type CommandTable } from './channel.ts';

export interface WorkerPoolOptions {
  /** Of a program that calls `answerCommands`. */
  readonly program: URL;
  readonly args?: readonly string[];
  /** A worker that takes longer is given up. */
  readonly answerMs: number;
}

export class WorkerPool<Commands extends CommandTable> {
  readonly #options: WorkerPoolOptions;
  readonly #workers: ChildProcess[] = [];
  readonly #idle: Asker<Commands>[] = [];
  /** A worker that is busy would not notice that nobody waits for it any more. */
  readonly #kill = (): void => {
    for (const worker of this.#workers) {
      worker.kill('SIGKILL');
    }
  };

  constructor(options: WorkerPoolOptions) {
    this.#options = options;
    process.once('exit', this.#kill);
  }

  /** @throws CommandError when it failed there; Error when the worker ended or did not answer in time */
  async ask<Name extends keyof Commands & string>(
    command: Name,
    given: Commands[Name]['given'],
  ): Promise<Commands[Name]['answer']> {
    const worker = this.#idle.pop() ?? this.#start();
    const answer = await worker.ask(command, given, this.#options.answerMs);
    this.#idle.push(worker);
    return answer;
  }

  /** Ends all workers, whatever they are doing. */
  close(): void {
    process.off('exit', this.#kill);
    this.#kill();
  }

  #start(): Asker<Commands> {
    const { program, args = [] } = this.#options;
    const worker = fork(program, args);
    this.#workers.push(worker);
    return new Asker(worker);
  }
}
