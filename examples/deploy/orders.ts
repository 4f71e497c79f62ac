/** One node of a service, as Kubernetes, Docker Compose and systemd start it: docs/operations/deployment.md has the files for each. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { startNode, stopOnSignals } from 'zlayer-consensus';

/** NAME ends with a number from 0 on, as that of a pod: `orders-0` is node 1. */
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
// systemd waits for this word with `Type=notify`.
if (process.env['NOTIFY_SOCKET'] !== undefined) {
  execFileSync('systemd-notify', ['--ready'], { stdio: 'inherit' });
}

stopOnSignals(async () => {
  // When the whole service is stopped, the others can't do without this node, and need not.
  await node.drain({ timeoutMs: 20_000 }).catch((error: unknown) => console.error(`not drained: ${error}`));
  await node.shutdown();
});
