/** Three processes that serve remote SQL. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import type { DatabaseOptions } from '../../src/index.ts';

export const IDS = [1, 2, 3] as const;

export class Processes {
  readonly #directory = mkdtempSync(join(tmpdir(), 'zlayer-remote-'));
  readonly #nodes = new Map<number, ChildProcess>();
  readonly #addresses: readonly string[];
  readonly #options: Partial<DatabaseOptions>;

  private constructor(addresses: readonly string[], options: Partial<DatabaseOptions>) {
    this.#addresses = addresses;
    this.#options = options;
  }

  /** Calls `use` once all nodes are open, and removes them afterwards. */
  static async with<T>(options: Partial<DatabaseOptions>, use: (processes: Processes) => Promise<T>): Promise<T> {
    const processes = new Processes(await freeAddresses(2 * IDS.length), options);
    try {
      await Promise.all(IDS.map((id) => processes.start(id)));
      return await use(processes);
    } finally {
      await Promise.all(IDS.map((id) => processes.kill(id)));
      rmSync(processes.#directory, { recursive: true });
    }
  }

  urlOf(id: number): string {
    return `http://${this.#addresses[IDS.length + id - 1]}`;
  }

  async start(id: number): Promise<void> {
    const peers = this.#addresses.slice(0, IDS.length);
    const remote = { address: new URL(this.urlOf(id)).host };
    const options = { ...this.#options, id, address: peers[id - 1], peers, remote };
    const argument = JSON.stringify({ ...options, directory: join(this.#directory, `${id}`) });
    this.#nodes.set(id, fork(new URL('node-process.ts', import.meta.url), [argument]));
    await this.#nextMessage(id);
  }

  async kill(id: number): Promise<void> {
    const node = this.#nodes.get(id);
    if (node?.kill('SIGKILL') === true) {
      await once(node, 'exit');
    }
  }

  /** Returns undefined during an election. All nodes must be running. */
  async findLeader(): Promise<number | undefined> {
    for (const id of IDS) {
      this.#nodes.get(id)?.send('state');
      if ((await this.#nextMessage(id)) === 'leader') {
        return id;
      }
    }
    return undefined;
  }

  #nextMessage(id: number): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const node = this.#nodes.get(id);
    const onExit = (): void => reject(new Error(`node ${id} exited unexpectedly: see its output above`));
    node?.once('message', resolve).once('exit', onExit);
    return promise.finally(() => node?.off('exit', onExit));
  }
}
