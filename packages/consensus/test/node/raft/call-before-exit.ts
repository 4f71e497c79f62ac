/** A child process for `lifecycle.test.ts`. Only the node's timers keep it alive while a call is pending. */
import { addressOf, Cluster, REAL_TIME } from '../../support/cluster.ts';

// Node.js exits with code 13 when the event loop is empty while a top-level await is pending.
const cluster = new Cluster({ ids: [1], spares: [2] }, REAL_TIME);
await cluster.start();
const node = cluster.node(1);
await node.addVoter(2, addressOf(2));
await cluster.node(2).shutdown();
// Node 1 has no quorum, so only the deadline settles this call.
await node.propose({ key: 'a', value: 1 }, { timeoutMs: 200 }).catch(() => undefined);
await cluster.close();
