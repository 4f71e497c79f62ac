/** A cluster of member processes. It can run etcd or zlayer-etcd, since both accept the same flags. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { type Exit, NodeProcess } from '../../../../test/support/node-process.ts';
import { SOURCE_FLAGS } from '../../../../test/support/source-flags.ts';
import { ApiClient } from './api-client.ts';
import { quickDirectory } from './quick-directory.ts';

export type Program = readonly [command: string, ...args: string[]];

export const OWN_PROGRAM: Program = [
  process.execPath,
  ...SOURCE_FLAGS,
  fileURLToPath(new URL('../../src/cli/main.ts', import.meta.url)),
];

export interface ClusterOptions {
  readonly count: number;
  /** The data directory, which is removed at the end. Default: a directory in memory. */
  readonly directory?: string;
  readonly flags?: readonly string[];
}

export class Cluster {
  /** The client addresses of the members. */
  readonly addresses: readonly string[];
  readonly peers: readonly string[];
  readonly #program: Program;
  readonly #directory: string;
  readonly #children = new Map<number, NodeProcess>();

  private constructor(program: Program, directory: string, addresses: readonly string[]) {
    this.#program = program;
    this.#directory = directory;
    this.addresses = addresses.slice(0, addresses.length / 2);
    this.peers = addresses.slice(addresses.length / 2);
  }

  /** Resolves when all members are ready. */
  static async start(program: Program, options: ClusterOptions): Promise<Cluster> {
    const { count, directory = quickDirectory(), flags = [] } = options;
    const cluster = new Cluster([...program, ...flags], directory, await freeAddresses(2 * count));
    try {
      await Promise.all(cluster.addresses.map((_, index) => cluster.startMember(index)));
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  /** `flags` override the default flags. */
  async startMember(index: number, flags: readonly string[] = []): Promise<void> {
    const [client, peer] = [`http://${this.addresses[index]}`, `http://${this.peers[index]}`];
    const usual = [
      ...[`--name=n${index}`, `--data-dir=${join(this.#directory, `n${index}`)}`],
      `--initial-cluster=${this.peers.map((each, at) => `n${at}=http://${each}`).join(',')}`,
      ...[`--listen-client-urls=${client}`, `--advertise-client-urls=${client}`],
      ...[`--listen-peer-urls=${peer}`, `--initial-advertise-peer-urls=${peer}`],
    ];
    const child = new NodeProcess(null, [...usual, ...flags], { command: this.#program });
    this.#children.set(index, child);
    // etcd reports readiness in its log, and zlayer-etcd on standard output.
    await child.whenPrinted(/ready to serve client/);
  }

  async endMember(index: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const child = this.#children.get(index);
    this.#children.delete(index);
    await child?.kill(signal);
  }

  /** Resolves with the member's exit code and signal. */
  async whenEnded(index: number): Promise<Exit | undefined> {
    return await this.#children.get(index)?.exit;
  }

  /** The process IDs of the running members. */
  get processIds(): readonly number[] {
    return [...this.#children.values()].flatMap(({ child }) => child.pid ?? []);
  }

  /** Resolves with the index of the leader, once there is one. */
  async leader(): Promise<number> {
    for (;;) {
      for (const index of this.#children.keys()) {
        const client = new ApiClient(this.addresses[index] ?? '');
        const status: { header?: { memberId: bigint }; leader?: bigint } = await client.call('Maintenance.Status', {});
        client.close();
        if (status.header !== undefined && status.header.memberId === status.leader) {
          return index;
        }
      }
    }
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#children.keys()].map((index) => this.endMember(index, 'SIGKILL')));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}
