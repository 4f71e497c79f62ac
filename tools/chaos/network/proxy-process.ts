/** Runs the proxies of one namespace in a separate process, so that traffic does not affect the harness's timing. */

import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { serveRpc } from '../../shared/rpc.ts';
import { LinkProxy } from './link-proxy.ts';
import type { ProxyCommands } from './proxies.ts';

const proxies = new Map<number, LinkProxy>();

function at(slot: number): LinkProxy {
  const proxy = proxies.get(slot);
  if (proxy === undefined) {
    throw new Error(`no proxy in slot ${slot}`);
  }
  return proxy;
}

serveRpc<ProxyCommands>({
  async open({ slot, endpoint, seed }) {
    const random = new SeededRandom(seed).fork(`proxy ${slot}`);
    const proxy = new LinkProxy({ slot, random: () => random.next() });
    const port = await proxy.listen(endpoint);
    proxies.set(slot, proxy);
    return port;
  },
  async target({ slot, endpoint }) {
    at(slot).setTarget(endpoint);
    return null;
  },
  async links({ slot, inbound, outbound }) {
    at(slot).setLinks(new Map(inbound), new Map(outbound));
    return null;
  },
  async counts() {
    const all = [...proxies.values()].map(({ counts }) => counts);
    const sum = (pick: (counts: (typeof all)[number]) => number): number =>
      all.reduce((total, counts) => total + pick(counts), 0);
    return {
      connections: sum(({ connections }) => connections),
      stalls: sum(({ stalls }) => stalls),
      resets: sum(({ resets }) => resets),
    };
  },
});
