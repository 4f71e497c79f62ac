/** The fixture for the network conformance suite on an in-memory hub. */

import type { NetworkEndpoint, NetworkFixture } from '../../../../../testing/src/conformance/network/fixture.ts';
import { FaultHub } from '../../../../../testing/src/fault-hub/fault-hub.ts';
import type { MemNetwork } from '../../../../src/adapters/network/memory/mem-hub.ts';

const MAX_QUEUE_BYTES = 1024 * 1024;

export async function createMemFixture(): Promise<NetworkFixture> {
  const hub = new FaultHub({ maxQueueBytes: MAX_QUEUE_BYTES });
  const networks: MemNetwork[] = [];
  let lastAddr = 0;
  const reserve = (): string => {
    lastAddr += 1;
    return `n${lastAddr}:1`;
  };
  return {
    maxQueueBytes: MAX_QUEUE_BYTES,
    async reserveAddr(): Promise<string> {
      return reserve();
    },
    async listen(addr, handler): Promise<NetworkEndpoint> {
      const network = hub.network(addr);
      networks.push(network);
      await network.open(handler);
      return { network, close: async () => await network.close() };
    },
    async hangingAddr(): Promise<string> {
      const addr = reserve();
      hub.hang(addr);
      return addr;
    },
    async close(): Promise<void> {
      for (const network of networks) {
        await network.close();
      }
    },
  };
}
