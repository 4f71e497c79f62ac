/** What the process of the proxies can be told. */
import type { LineCondition } from './line.ts';
import type { Endpoint, LinkProxyCounts } from './link-proxy.ts';

export type LineConditions = readonly (readonly [number, LineCondition])[];

export type ProxyCommands = {
  /** Opens the proxy for a slot, and returns its port. */
  readonly open: {
    readonly params: { readonly place: number; readonly endpoint: Endpoint; readonly seed: number };
    readonly result: number;
  };
  readonly target: { readonly params: { readonly place: number; readonly endpoint: Endpoint }; readonly result: null };
  readonly lines: {
    readonly params: { readonly place: number; readonly inbound: LineConditions; readonly outbound: LineConditions };
    readonly result: null;
  };
  readonly counts: { readonly params: null; readonly result: LinkProxyCounts };
};
