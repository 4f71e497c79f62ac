/** A real file system that can lose power: ext4 on a loop device, on a FUSE file, on a `CachedDisk`. Requires root. */

import type { ChildProcess } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { launch } from '../../../test/support/node-process.ts';
import { RpcClient } from '../../shared/rpc.ts';

export type DiskCommands = Readonly<Record<'format' | 'restart' | 'close', { params: null; result: null }>> & {
  readonly 'cut-power': { readonly params: null; readonly result: number };
};

const TIMEOUT_MS = 60_000;

export class Volume {
  /** The mount point. */
  readonly directory: string;
  readonly #child: ChildProcess;
  readonly #rpc: RpcClient<DiskCommands>;
  #cut: Promise<number> | null = null;

  /** `folder` must be empty. `seed` determines which sectors are lost. */
  constructor(folder: string, seed: number) {
    this.directory = join(folder, 'mounted');
    mkdirSync(this.directory);
    const args = [join(folder, 'disk'), this.directory, String(seed)];
    this.#child = launch([new URL('disk-process.ts', import.meta.url), ...args], {}, 'inherit');
    this.#rpc = new RpcClient(this.#child);
  }

  async format(): Promise<void> {
    await this.#rpc.call('format', null, TIMEOUT_MS);
  }

  /** Kill the writer first: later writes and syncs succeed, but are lost. */
  cutPower(): void {
    this.#cut ??= this.#rpc.call('cut-power', null, TIMEOUT_MS);
  }

  /** Cuts the power if it is still on, then remounts the volume. Resolves with the number of lost sectors. */
  async restart(): Promise<number> {
    this.cutPower();
    const lostSectors = (await this.#cut) ?? 0;
    this.#cut = null;
    await this.#rpc.call('restart', null, TIMEOUT_MS);
    return lostSectors;
  }

  async close(): Promise<void> {
    // If the volume is still busy, the disk process unmounts it lazily on exit.
    await this.#rpc.call('close', null, TIMEOUT_MS).catch(() => undefined);
    if (this.#child.connected) {
      this.#child.disconnect();
    }
  }
}
