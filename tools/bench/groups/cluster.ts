/** Three host processes of one system, measured from outside. CPU time and memory come from Linux's /proc. */

import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { NodeProcess } from '../../../test/support/node-process.ts';
import type { Commands } from './protocol.ts';

export class HostProcess extends NodeProcess {
  readonly id: number;
  readonly ready: Promise<unknown>;

  constructor(id: number, command: readonly string[]) {
    // Without a compile cache, as in production: it would shorten the measured restart.
    super(null, [], { command, env: { NODE_ENV: 'production', NODE_COMPILE_CACHE: undefined } });
    this.child.stderr.pipe(process.stderr);
    this.id = id;
    this.ready = this.#nextResult();
  }

  get cpuMs(): number {
    const tasks = `/proc/${this.child.pid}/task`;
    const nanoseconds = readdirSync(tasks).map((task) =>
      parseFloat(readFileSync(`${tasks}/${task}/schedstat`, 'utf8')),
    );
    return sum(nanoseconds) / 1e6;
  }

  get residentBytes(): number {
    return 1024 * Number(/RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${this.child.pid}/status`, 'utf8'))?.[1]);
  }

  ask<Name extends keyof Commands>(name: Name, command: Commands[Name][0]): Promise<Commands[Name][1]> {
    this.child.stdin.write(`${JSON.stringify({ do: name, ...command })}\n`);
    return this.#nextResult();
  }

  async #nextResult<Result>(): Promise<Result> {
    return JSON.parse(await this.nextLine(/^\{/));
  }
}

export class Cluster {
  readonly hosts: HostProcess[] = [];
  readonly groups: number[];
  readonly #command: readonly string[];
  readonly #addresses: readonly string[];
  readonly #directory = mkdtempSync(join(tmpdir(), 'groups-bench-'));

  constructor(command: readonly string[], addresses: readonly string[], groupCount: number) {
    this.groups = Array.from({ length: groupCount }, (_, index) => index + 1);
    this.#command = command;
    this.#addresses = addresses;
  }

  get cpuMs(): number {
    return sum(this.hosts.map(({ cpuMs }) => cpuMs));
  }

  async start(ids: readonly number[] = [1, 2, 3]): Promise<void> {
    for (const id of ids) {
      const args = [id, this.groups.length, join(this.#directory, String(id)), this.#addresses.join(',')];
      this.hosts[id - 1] = new HostProcess(id, [...this.#command, ...args.map(String)]);
    }
    await Promise.all(this.hosts.map(({ ready }) => ready));
  }

  /** Writes once to each group, and returns the latencies. @throws Error if a group takes no write */
  async touch(inFlight: number, groups: number[] = this.groups, hosts: HostProcess[] = this.hosts): Promise<number[]> {
    const results = await Promise.all(
      hosts.map((host, index) => {
        const own = groups.filter((group) => group % hosts.length === index);
        return host.ask('touch', { groups: own, inFlight, limitMs: 60_000 + 10 * groups.length });
      }),
    );
    const latenciesMs = results.flatMap(({ took }) => took);
    if (latenciesMs.length < groups.length) {
      throw new Error(`${groups.length - latenciesMs.length} groups took no write`);
    }
    return latenciesMs;
  }

  leaders(): Promise<number[][]> {
    return Promise.all(this.hosts.map(async (host) => (await host.ask('led', {})).led));
  }

  /** Returns the bytes per host after a garbage collection. */
  async memory(): Promise<{ heap: number; resident: number }> {
    const results = await Promise.all(this.hosts.map((host) => host.ask('memory', {})));
    return {
      heap: sum(results.map(({ heap }) => heap)) / 3,
      resident: sum(this.hosts.map(({ residentBytes }) => residentBytes)) / 3,
    };
  }

  async close(): Promise<void> {
    await Promise.all(this.hosts.map((host) => host.kill()));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
