/** Runs one member in a child process, through the `zlayer-etcd` command. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { finished } from 'node:stream/promises';
import { OWN_PROGRAM } from './cluster.ts';

export class EtcdProcess {
  /** The client address. */
  readonly address: string;
  readonly #child: ChildProcess;

  private constructor(address: string, child: ChildProcess) {
    this.address = address;
    this.#child = child;
  }

  /** Resolves when the member is ready. */
  static async start(flags: readonly string[]): Promise<EtcdProcess> {
    const [command, ...args] = OWN_PROGRAM;
    const child = spawn(command, [...args, ...flags], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let errors = '';
    child.stderr.on('data', (data) => {
      errors += data;
    });
    for await (const line of createInterface({ input: child.stdout })) {
      const [, address] = /^ready to serve client requests at (\S+)/.exec(line) ?? [];
      if (address !== undefined) {
        return new EtcdProcess(address, child);
      }
    }
    await finished(child.stderr);
    throw new Error(`zlayer-etcd exited: ${errors}`);
  }

  /** Resolves with the exit status. */
  async end(signal: 'SIGTERM' | 'SIGKILL'): Promise<unknown[]> {
    this.#child.kill(signal);
    return await this.whenEnded();
  }

  async whenEnded(): Promise<unknown[]> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) {
      return [this.#child.exitCode, this.#child.signalCode];
    }
    return await once(this.#child, 'exit');
  }
}
