/** The processes of the hosts in a run: starts, kills and pauses them, and reports those that end by themselves. */

import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { RpcClient } from '../../shared/rpc.ts';
import type { Launcher } from '../support/launch.ts';
import type { HostCommands } from './host-process.ts';

export interface HostProcessesDeps {
  readonly launcher: Launcher;
  readonly peers: readonly string[];
  readonly directory: string;
  readonly authToken: string;
  /** Returns `leaseReads` for the next process. */
  readonly nextLeaseReads: () => boolean;
  readonly onCrash: (message: string) => void;
}

export interface HostProcess {
  readonly id: number;
  readonly child: ChildProcess;
  readonly rpc: RpcClient<HostCommands>;
}

/** Generous, because a call that takes this long fails the run, and the machine may be busy. */
export const COMMAND_TIMEOUT_MS = 120_000;

export class HostProcesses {
  readonly ids: readonly number[];
  readonly #deps: HostProcessesDeps;
  readonly #up = new Map<number, HostProcess>();

  constructor(deps: HostProcessesDeps) {
    this.#deps = deps;
    this.ids = deps.peers.map((_, position) => position + 1);
  }

  /** The hosts that have started and were not killed. They may be paused. */
  get up(): HostProcess[] {
    return [...this.#up.values()];
  }

  isUp(host: HostProcess): boolean {
    return this.#up.get(host.id) === host;
  }

  async start(id: number): Promise<void> {
    const { launcher, peers, directory, authToken, nextLeaseReads, onCrash } = this.#deps;
    const child = launcher.launch({ module: 'groups/host-process.ts', logFile: join(directory, `host-${id}.log`) });
    const rpc = new RpcClient<HostCommands>(child, (reason) => onCrash(`host ${id} has stopped: ${reason}`));
    const host = { id, child, rpc };
    child.once('exit', (code) => this.isUp(host) && onCrash(`host ${id} has exited with code ${code}`));
    const setup = { id, peers, authToken, directory: join(directory, String(id)), leaseReads: nextLeaseReads() };
    await rpc.call('start', setup, COMMAND_TIMEOUT_MS);
    this.#up.set(id, host);
  }

  /** Sends SIGKILL, and waits for the exit. */
  async kill({ id, child }: HostProcess): Promise<void> {
    this.#up.delete(id);
    if (child.kill('SIGKILL')) {
      await once(child, 'exit');
    }
  }
}
