/** One node of a service, for Kubernetes, Docker Compose and systemd. See docs/operations/deployment.md. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { startNode, stopOnSignals } from 'zlayer-consensus';

/** NAME ends with a zero-based number, like the name of a pod: `orders-0` is node 1. */
const {
  NAME = '',
  ADDRESS = '',
  PEERS = '',
  DATA = '/data',
  TOKEN_FILE = '',
  OPERATIONS = '0.0.0.0:8080',
} = process.env;

const node = await startNode({
  id: Number(/\d+$/.exec(NAME)?.[0]) + 1,
  address: ADDRESS,
  peers: PEERS.split(','),
  join: true,
  autopilot: { voters: 3 },
  directory: DATA,
  authToken: readFileSync(TOKEN_FILE, 'utf8').trim(),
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
