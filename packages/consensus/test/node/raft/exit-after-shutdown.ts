/** A child process for `lifecycle.test.ts`. It must exit by itself once its node is shut down. */
import { addressOf, Cluster, REAL_TIME } from '../../support/cluster.ts';

const cluster = new Cluster({ ids: [1], spares: [2] }, REAL_TIME);
await cluster.start();
const node = cluster.node(1);
await node.addVoter(2, addressOf(2));
await node.propose({ key: 'a', value: 1 });
// The calls are still pending at shutdown. Their timers and listeners must not outlive the node.
const pending = [
  node.wait(60_000).logIndex(1000),
  node.read(() => 1, { consistency: { atLeast: 1000 }, timeoutMs: 60_000 }),
];
const settled = Promise.allSettled(pending);
await cluster.close();
await settled;
