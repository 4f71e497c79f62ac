/** The harness's handle to the proxies of all nodes, and the commands that a proxy process accepts. */
import { RpcClient } from '../../shared/rpc.ts';
import type { Launcher, LaunchOptions } from '../support/launch.ts';
import type { LinkCondition, LinkTable } from './link.ts';
import type { Endpoint, LinkProxyCounts } from './link-proxy.ts';

export type LinkConditions = readonly (readonly [number, LinkCondition])[];

export type ProxyCommands = {
  /** Opens the proxy for a slot, and returns its port. */
  readonly open: {
    readonly params: { readonly slot: number; readonly endpoint: Endpoint; readonly seed: number };
    readonly result: number;
  };
  readonly target: { readonly params: { readonly slot: number; readonly endpoint: Endpoint }; readonly result: null };
  readonly links: {
    readonly params: { readonly slot: number; readonly inbound: LinkConditions; readonly outbound: LinkConditions };
    readonly result: null;
  };
  readonly counts: { readonly params: null; readonly result: LinkProxyCounts };
};

const COMMAND_TIMEOUT_MS = 10_000;

export interface ProxySetup {
  readonly slot: number;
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
    for (const { slot, endpoint, namespace } of setups) {
      const options: LaunchOptions = { module: 'network/proxy-process.ts', namespace, logFile };
      const rpc = processes.getOrInsertComputed(
        namespace,
        () => new RpcClient<ProxyCommands>(launcher.launch(options)),
      );
      proxies.set(slot, {
        process: rpc,
        port: await rpc.call('open', { slot, endpoint, seed }, COMMAND_TIMEOUT_MS),
      });
    }
    return new Proxies(proxies, [...processes.values()]);
  }

  private constructor(proxies: ReadonlyMap<number, ProxyAt>, processes: readonly RpcClient<ProxyCommands>[]) {
    this.#proxies = proxies;
    this.#processes = processes;
  }

  portAt(slot: number): number {
    return this.#at(slot).port;
  }

  async setTarget(slot: number, endpoint: Endpoint): Promise<void> {
    await this.#at(slot).process.call('target', { slot, endpoint }, COMMAND_TIMEOUT_MS);
  }

  /** Sets every link to its condition in the table. */
  async apply(table: LinkTable): Promise<void> {
    const slots = [...this.#proxies.keys()];
    await Promise.all(
      slots.map(async (slot) => {
        const peers = slots.filter((peer) => peer !== slot);
        const conditions = (of: (peer: number) => LinkCondition): LinkConditions =>
          peers.map((peer) => [peer, of(peer)] as const);
        const inbound = conditions((peer) => table.of({ from: peer, to: slot }));
        const outbound = conditions((peer) => table.of({ from: slot, to: peer }));
        await this.#at(slot).process.call('links', { slot, inbound, outbound }, COMMAND_TIMEOUT_MS);
      }),
    );
  }

  async counts(): Promise<LinkProxyCounts> {
    const all = await Promise.all(this.#processes.map((process) => process.call('counts', null, COMMAND_TIMEOUT_MS)));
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

  #at(slot: number): ProxyAt {
    const proxy = this.#proxies.get(slot);
    if (proxy === undefined) {
      throw new RangeError(`no proxy in slot ${slot}`);
    }
    return proxy;
  }
}
