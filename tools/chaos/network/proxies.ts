/** The harness's handle to the proxies of all nodes, and the commands that a proxy process accepts. */
import { type Endpoint, type LinkProxyCounts } from './link-proxy.ts';
import { type LaunchOptions, type Launcher } from '../support/launch.ts';
import { type LineCondition, type LineTable } from './line.ts';
import { type LineConditions, type ProxyCommands } from './proxy-commands.ts';
import { RpcClient } from '../../shared/rpc.ts';

const ANSWER_MS = 10_000;

export interface ProxySetup {
  readonly place: number;
  /** The listen address of the proxy. */
  readonly endpoint: Endpoint;
  readonly namespace: string | null;
}

export interface ProxiesOptions {
  readonly launcher: Launcher;
  readonly logFile: string;
  readonly seed: number;
}

interface ProxyAt {
  readonly process: RpcClient<ProxyCommands>;
  readonly port: number;
}

export class Proxies {
  readonly #proxies: ReadonlyMap<number, ProxyAt>;
  readonly #processes: readonly RpcClient<ProxyCommands>[];

  /** Starts one process per namespace. */
  static async open(setups: readonly ProxySetup[], { launcher, logFile, seed }: ProxiesOptions): Promise<Proxies> {
    const processes = new Map<string | null, RpcClient<ProxyCommands>>();
    const proxies = new Map<number, ProxyAt>();
    for (const { place, endpoint, namespace } of setups) {
      const options: LaunchOptions = { module: 'network/proxy-process.ts', namespace, logFile };
      const asker = processes.get(namespace) ?? new RpcClient<ProxyCommands>(launcher.launch(options));
      processes.set(namespace, asker);
      proxies.set(place, { process: asker, port: await asker.call('open', { place, endpoint, seed }, ANSWER_MS) });
    }
    return new Proxies(proxies, [...processes.values()]);
  }

  private constructor(proxies: ReadonlyMap<number, ProxyAt>, processes: readonly RpcClient<ProxyCommands>[]) {
    this.#proxies = proxies;
    this.#processes = processes;
  }

  portAt(place: number): number {
    return this.#at(place).port;
  }

  async setTarget(place: number, endpoint: Endpoint): Promise<void> {
    await this.#at(place).process.call('target', { place, endpoint }, ANSWER_MS);
  }

  /** Sets every link to its condition in the table. */
  async apply(table: LineTable): Promise<void> {
    const places = [...this.#proxies.keys()];
    await Promise.all(
      places.map(async (place) => {
        const peers = places.filter((peer) => peer !== place);
        const conditions = (of: (peer: number) => LineCondition): LineConditions =>
          peers.map((peer) => [peer, of(peer)] as const);
        const inbound = conditions((peer) => table.of({ from: peer, to: place }));
        const outbound = conditions((peer) => table.of({ from: place, to: peer }));
        await this.#at(place).process.call('lines', { place, inbound, outbound }, ANSWER_MS);
      }),
    );
  }

  async counts(): Promise<LinkProxyCounts> {
    const all = await Promise.all(this.#processes.map((process) => process.call('counts', null, ANSWER_MS)));
    const zero: LinkProxyCounts = { connections: 0, stalls: 0, resets: 0 };
    return all.reduce(
      (sum, { connections, stalls, resets }) => ({
        connections: sum.connections + connections,
        stalls: sum.stalls + stalls,
        resets: sum.resets + resets,
      }),
      zero,
    );
  }

  #at(place: number): ProxyAt {
    const proxy = this.#proxies.get(place);
    if (proxy === undefined) {
      throw new RangeError(`no proxy in slot ${place}`);
    }
    return proxy;
  }
}
