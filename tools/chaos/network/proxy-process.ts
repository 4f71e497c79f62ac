/** Runs the proxies of one namespace in a separate process, so that traffic does not affect the harness's timing. */

import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { serveRpc } from '../../shared/rpc.ts';
import { LinkProxy } from './link-proxy.ts';
import type { ProxyCommands } from './proxy-commands.ts';

const proxies = new Map<number, LinkProxy>();

function at(place: number): LinkProxy {
  const proxy = proxies.get(place);
  if (proxy === undefined) {
    throw new Error(`no proxy in slot ${place}`);
  }
  return proxy;
}

serveRpc<ProxyCommands>({
  async open({ place, endpoint, seed }) {
    const random = new SeededRandom(seed).fork(`proxy ${place}`);
    const proxy = new LinkProxy({ place, random: () => random.next() });
    const port = await proxy.listen(endpoint);
    proxies.set(place, proxy);
    return port;
  },
  async target({ place, endpoint }) {
    at(place).setTarget(endpoint);
    return null;
  },
  async lines({ place, inbound, outbound }) {
    at(place).setLines(new Map(inbound), new Map(outbound));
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
