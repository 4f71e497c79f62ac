/**
 * Gives each node, and the clients, a network namespace, and connects them with a bridge. Requires root on Linux.
 *
 * ```text
 *   zlayer-chaos-RUN-switch:  bridge ── port1 ┄┄ eth0  zlayer-chaos-MARK-1        10.200.0.1
 *                                     ── port2 ┄┄ eth0  zlayer-chaos-RUN-2        10.200.0.2   ...
 *                                     ── port100 ┄┄ eth0  zlayer-chaos-RUN-clients  10.200.0.100
 * ```
 *
 * The host's namespace is not modified. To cut a link, the sender's neighbour table gets an unused MAC address for the
 * receiver, so packets are dropped and neither end is notified.
 */
import { PREFIX, type RunId } from '../cleanup/run-id.ts';
import { canRun, runProgram } from '../support/launch.ts';
import type { ClusterNetwork, SlotAddresses } from './cluster-network.ts';
import { type Link, type LinkCondition, LinkTable, linksAmong } from './link.ts';
import type { LinkProxyCounts } from './link-proxy.ts';
import { Proxies, type ProxiesOptions } from './proxies.ts';

const PEER_PORT = 7000;
/** The listen port of a node that is behind a proxy. */
const INNER_PORT = 7001;
const CLIENT_PORT = 7100;
const CLIENTS = 99;

export interface NamespaceNetworkOptions {
  readonly runId: RunId;
  readonly nodes: number;
  /** Proxies are needed to delay links and stall connections. Cutting links works without them. */
  readonly proxies: ProxiesOptions | null;
  /** If true, peers connect to the names in `hostsFileOf`. */
  readonly hasHostNames?: boolean;
}

/** Returns the text of a hosts file with the names of the nodes. */
export function hostsFileOf(nodes: number): string {
  const lines = Array.from({ length: nodes }, (_, slot) => `${addressOf(slot)} ${hostNameOf(slot)}\n`);
  return `127.0.0.1 localhost\n${lines.join('')}`;
}

/** Returns the reason why network namespaces are unavailable, or `null` if they are available. */
export async function namespaceProblem(): Promise<string | null> {
  if (process.platform !== 'linux') {
    return 'network namespaces require Linux';
  }
  if (process.getuid?.() !== 0) {
    return 'creating network namespaces requires root';
  }
  if (!(await canRun('ip', ['-V']))) {
    return "the program 'ip' (package iproute2) is missing";
  }
  if (!(await canRun('nsenter', ['--version']))) {
    return "the program 'nsenter' (package util-linux) is missing";
  }
  const name = `${PREFIX}probe-${process.pid}`;
  try {
    await runProgram('ip', ['netns', 'add', name]);
    await runProgram('ip', ['-n', name, 'link', 'add', 'probe', 'type', 'bridge']);
    await runProgram('ip', ['-n', name, 'link', 'add', 'one', 'type', 'veth', 'peer', 'name', 'two']);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  } finally {
    await canRun('ip', ['netns', 'delete', name]);
  }
}

export class NamespaceNetwork implements ClusterNetwork {
  readonly kind = 'namespaces';
  readonly #options: NamespaceNetworkOptions;
  readonly #table = new LinkTable();
  /** For each slot, the slots that it currently cannot send to. */
  readonly #cut = new Map<number, ReadonlySet<number>>();
  #proxies: Proxies | null = null;
  #applying: Promise<void> = Promise.resolve();

  static async open(options: NamespaceNetworkOptions): Promise<NamespaceNetwork> {
    const network = new NamespaceNetwork(options);
    await network.#build();
    return network;
  }

  /** Refers to a network that `open` has built, possibly in another process. */
  constructor(options: NamespaceNetworkOptions) {
    this.#options = options;
  }

  get clientNamespace(): string {
    return this.#name('clients');
  }

  slot(slot: number): SlotAddresses {
    const host = addressOf(slot);
    return {
      namespace: this.#name(String(slot + 1)),
      peerAddress: `${this.#options.hasHostNames ? hostNameOf(slot) : host}:${PEER_PORT}`,
      ...(this.#proxies === null
        ? { peerHost: host, peerPort: PEER_PORT }
        : { peerHost: '127.0.0.1', peerPort: INNER_PORT }),
      clientHost: host,
      clientPort: CLIENT_PORT,
    };
  }

  async setPeerPort(slot: number, peerPort: number): Promise<void> {
    await this.#proxies?.setTarget(slot, { host: '127.0.0.1', port: peerPort });
  }

  async impair(links: readonly Link[], condition: Partial<LinkCondition>): Promise<() => Promise<void>> {
    const remove = this.#table.add(links, condition);
    await this.#apply();
    return async () => {
      remove();
      await this.#apply();
    };
  }

  async unplug(slot: number): Promise<() => Promise<void>> {
    const set = async (state: 'up' | 'down'): Promise<void> => {
      await runProgram('ip', ['-n', this.#name('switch'), 'link', 'set', portOf(slot), state]);
    };
    await set('down');
    return () => set('up');
  }

  async counts(): Promise<LinkProxyCounts | null> {
    return (await this.#proxies?.counts()) ?? null;
  }

  /** Applies the current table. Calls are serialized. */
  async #apply(): Promise<void> {
    const run = this.#applying.then(() => this.#applyNow());
    this.#applying = run.catch(() => undefined);
    await run;
  }

  async #applyNow(): Promise<void> {
    const slots = this.#slots();
    await Promise.all(
      slots.map(async (from) => {
        const wanted = new Set(slots.filter((to) => to !== from && this.#table.of({ from, to }).isCut));
        const present = this.#cut.get(from) ?? new Set<number>();
        const changed = slots.filter((to) => wanted.has(to) !== present.has(to));
        if (changed.length === 0) {
          return;
        }
        const script = changed.map((to) => neighbour(to, wanted.has(to) ? UNUSED_MAC : macOf(to)));
        await this.#batch(String(from + 1), script);
        this.#cut.set(from, wanted);
      }),
    );
    // Links are already cut in the neighbour tables, so the proxies apply only the other impairments.
    const softened = new LinkTable();
    for (const link of linksAmong(slots)) {
      softened.add([link], { ...this.#table.of(link), isCut: false });
    }
    await this.#proxies?.apply(softened);
  }

  async #build(): Promise<void> {
    const ends = [...this.#slots(), CLIENTS];
    await runProgram('ip', ['netns', 'add', this.#name('switch')]);
    for (const end of ends) {
      await runProgram('ip', ['netns', 'add', this.#name(endName(end))]);
    }
    await this.#batch('switch', [
      'link add bridge type bridge',
      'link set bridge up',
      ...ends.flatMap((end) => [
        `link add ${portOf(end)} type veth peer name eth0 netns ${this.#name(endName(end))}`,
        `link set ${portOf(end)} master bridge`,
        `link set ${portOf(end)} up`,
      ]),
    ]);
    for (const end of ends) {
      await this.#batch(endName(end), [
        'link set lo up',
        `link set eth0 address ${macOf(end)}`,
        'link set eth0 up',
        `address add ${addressOf(end)}/24 dev eth0`,
        ...ends.filter((other) => other !== end).map((other) => neighbour(other, macOf(other))),
      ]);
    }
    if (this.#options.proxies === null) {
      return;
    }
    const setups = this.#slots().map((slot) => ({
      slot,
      endpoint: { host: addressOf(slot), port: PEER_PORT },
      namespace: this.#name(String(slot + 1)),
    }));
    this.#proxies = await Proxies.open(setups, this.#options.proxies);
  }

  async #batch(name: string, commands: readonly string[]): Promise<void> {
    await runProgram('ip', ['-n', this.#name(name), '-batch', '-'], `${commands.join('\n')}\n`);
  }

  #slots(): readonly number[] {
    return Array.from({ length: this.#options.nodes }, (_, slot) => slot);
  }

  #name(what: string): string {
    return `${PREFIX}${this.#options.runId}-${what}`;
  }
}

/** A MAC address that no interface has. */
const UNUSED_MAC = '02:00:00:00:00:ff';

function endName(end: number): string {
  return end === CLIENTS ? 'clients' : String(end + 1);
}

function portOf(end: number): string {
  return `port${end + 1}`;
}

function addressOf(end: number): string {
  return `10.200.0.${end + 1}`;
}

function hostNameOf(slot: number): string {
  return `node-${slot + 1}.example`;
}

function macOf(end: number): string {
  return `02:00:00:00:00:${(end + 1).toString(16).padStart(2, '0')}`;
}

/** The entry is permanent, so that ARP neither repairs a cut link nor reveals it to the sender. */
function neighbour(end: number, mac: string): string {
  return `neighbour replace ${addressOf(end)} lladdr ${mac} dev eth0 nud permanent`;
}
