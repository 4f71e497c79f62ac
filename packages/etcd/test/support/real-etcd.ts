/** The real etcd on this machine, for comparison: Debian's package, or a release built by `npm run interop`. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { quickDirectory } from './quick-directory.ts';

/** The major and minor version, such as `3.4`. */
export const etcdVersion: string | undefined = /Version: (\d+\.\d+)/.exec(
  `${spawnSync('etcd', ['--version']).stdout}`,
)?.[1];
export const hasEtcd: boolean = etcdVersion !== undefined;

export class RealEtcd {
  readonly address: string;
  readonly #directory: string;
  readonly #child: ChildProcess;

  private constructor(address: string, directory: string, child: ChildProcess) {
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
    const child = spawn('etcd', given, { stdio: ['ignore', 'ignore', 'pipe'] });
    for await (const line of createInterface({ input: child.stderr })) {
      if (line.includes('ready to serve client requests')) {
        break;
      }
    }
    child.stderr.resume();
    return new RealEtcd(client, directory, child);
  }

  async stop(): Promise<void> {
    const ended = once(this.#child, 'exit');
    this.#child.kill('SIGKILL');
    await ended;
    rmSync(this.#directory, { recursive: true });
  }
}
