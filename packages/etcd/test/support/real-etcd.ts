/** The real etcd on this machine, for comparison: Debian's package, or a release built by `npm run interop`. */

import { execFileSync, spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { quickDirectory } from './quick-directory.ts';

/** The major and minor version, such as `3.4`. */
export const etcdVersion: string | undefined = /Version: (\d+\.\d+)/.exec(
  `${spawnSync('etcd', ['--version']).stdout}`,
)?.[1];
export const hasEtcd: boolean = etcdVersion !== undefined;

export class RealEtcd {
  readonly address: string;
  readonly #directory: string;
  readonly #child: NodeProcess;

  private constructor(address: string, directory: string, child: NodeProcess) {
    this.address = address;
    this.#directory = directory;
    this.#child = child;
  }

  /** Starts one member, optionally from a snapshot, and resolves when it accepts requests. */
  static async start(snapshot?: string): Promise<RealEtcd> {
    const [client = '', peer = ''] = await freeAddresses(2);
    const directory = quickDirectory();
    const flags = {
      'data-dir': directory,
      'listen-client-urls': `http://${client}`,
      'advertise-client-urls': `http://${client}`,
      'listen-peer-urls': `http://${peer}`,
      'initial-advertise-peer-urls': `http://${peer}`,
      'initial-cluster': `default=http://${peer}`,
    };
    if (snapshot !== undefined) {
      rmSync(directory, { recursive: true });
      const peerFlags = [`--initial-advertise-peer-urls=http://${peer}`, `--initial-cluster=default=http://${peer}`];
      const args = ['snapshot', 'restore', snapshot, `--data-dir=${directory}`, ...peerFlags];
      execFileSync(etcdVersion === '3.4' ? 'etcdctl' : 'etcdutl', args, {
        env: { ...process.env, ETCDCTL_API: '3' },
        stdio: 'ignore',
      });
    }
    const given = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    const child = new NodeProcess(null, given, { command: ['etcd'] });
    await child.whenPrinted(/ready to serve client requests/);
    return new RealEtcd(client, directory, child);
  }

  async stop(): Promise<void> {
    await this.#child.kill();
    rmSync(this.#directory, { recursive: true });
  }
}
