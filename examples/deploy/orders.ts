/** One node of a service, for Kubernetes, Docker Compose and systemd. See docs/operations/deployment.md. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { startNode, stopOnSignals } from 'zlayer-consensus';

/** NAME ends with a zero-based number, like the name of a pod: `orders-0` is node 1. */
const { NAME = '', ADDRESS = '', PEERS = '', DATA = '/data', TOKENS = '', OPERATIONS = '0.0.0.0:8080' } = process.env;

const node = await startNode({
  id: Number(/\d+$/.exec(NAME)?.[0]) + 1,
  address: ADDRESS,
  peers: PEERS.split(','),
  join: true,
  autopilot: { voters: 3 },
  directory: DATA,
  // TOKENS is a directory with one file per credential. Only the nodes get `peer`.
  authToken: { file: join(TOKENS, 'peer') },
  credentials: {
    operator: { role: 'admin', token: { file: join(TOKENS, 'operator') } },
    application: { role: 'write', token: { file: join(TOKENS, 'application') } },
    prometheus: { role: 'monitor', token: { file: join(TOKENS, 'prometheus') } },
  },
  operationsAddress: OPERATIONS,
  initialState: () => new Map<string, number>(),
  apply: (orders, item: string) => orders.set(item, (orders.get(item) ?? 0) + 1).get(item),
});
// With `Type=notify`, systemd waits for this notification.
if (process.env['NOTIFY_SOCKET'] !== undefined) {
  execFileSync('systemd-notify', ['--ready'], { stdio: 'inherit' });
}

stopOnSignals(async () => {
  // When all nodes are stopped together, the drain cannot succeed. The node then stops after the timeout.
  await node.drain({ timeoutMs: 20_000 }).catch((error: unknown) => console.error(`not drained: ${error}`));
  await node.shutdown();
});
