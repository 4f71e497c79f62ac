/** The interface of the network between the nodes: their addresses, and fault injection on their links. */
import type { Link, LinkCondition } from './link.ts';
import type { LinkProxyCounts } from './link-proxy.ts';

export interface SlotAddresses {
  /** The network namespace of the node's process, or `null` for that of the harness. */
  readonly namespace: string | null;
  /** The address that peers connect to. */
  readonly peerAddress: string;
  /** The listen address for peers. Port 0 selects a free port. */
  readonly peerHost: string;
  readonly peerPort: number;
  /** The listen address for clients. Port 0 selects a free port. */
  readonly clientHost: string;
  readonly clientPort: number;
}

export interface ClusterNetwork {
  readonly kind: 'namespaces' | 'loopback';
  /** The network namespace of the client process. */
  readonly clientNamespace: string | null;
  slot(slot: number): SlotAddresses;
  /** Registers the port on which the node in this slot now listens for peers. */
  setPeerPort(slot: number, peerPort: number): Promise<void>;
  /** Adds an impairment to these links. Resolves with a function that removes it. */
  impair(links: readonly Link[], condition: Partial<LinkCondition>): Promise<() => Promise<void>>;
  /** Disconnects a node; on loopback, clients still reach it. Resolves with a function that reconnects it. */
  unplug(slot: number): Promise<() => Promise<void>>;
  /** Returns the proxy statistics, or `null` if there are no proxies. */
  counts(): Promise<LinkProxyCounts | null>;
}
