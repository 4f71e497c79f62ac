/** A real ext4 whose disk can lose power: ext4 on a loop device, on a FUSE file, on a `CachedDisk`. Needs root. */
import { type ChildProcess, fork } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { RpcClient } from '../../shared/rpc.ts';
import { SOURCE_FLAGS } from '../../shared/source-flags.ts';

export type DiskCommands = Readonly<Record<'format' | 'restart' | 'close', { params: null; result: null }>> & {
  readonly 'cut-power': { readonly params: null; readonly result: number };
};

const TIMEOUT_MS = 60_000;

export class Volume {
  /** Where it is mounted. */
  readonly directory: string;
  readonly #child: ChildProcess;
  readonly #rpc: RpcClient<DiskCommands>;
  #cut: Promise<number> | null = null;

  /** `folder` is empty; `seed` chooses the sectors that are lost. */
  constructor(folder: string, seed: number) {
    this.directory = join(folder, 'mounted');
    mkdirSync(this.directory);
    const words = [join(folder, 'disk'), this.directory, String(seed)];
    this.#child = fork(new URL('disk-process.ts', import.meta.url), words, { execArgv: [...SOURCE_FLAGS] });
    this.#rpc = new RpcClient(this.#child);
  }

  async format(): Promise<void> {
    await this.#rpc.call('format', null, TIMEOUT_MS);
  }

  /** Whoever writes must have been killed: later writes and syncs succeed, and are lost. */
  cutPower(): void {
    this.#cut ??= this.#rpc.call('cut-power', null, TIMEOUT_MS);
  }

  /** Cuts the power, unless that was done, and mounts what is left. Resolves with how many sectors the disk lost. */
  async restart(): Promise<number> {
    this.cutPower();
    const lostSectors = (await this.#cut) ?? 0;
    this.#cut = null;
    await this.#rpc.call('restart', null, TIMEOUT_MS);
    return lostSectors;
  }

  async close(): Promise<void> {
    // What is still in use is unmounted lazily, as the process ends.
    await this.#rpc.call('close', null, TIMEOUT_MS).catch(() => undefined);
    if (this.#child.connected) {
      this.#child.disconnect();
    }
  }
}
