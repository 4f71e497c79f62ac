/** The interactive demo: prints the nodes' addresses and reports leader changes. */
import { setTimeout as delay } from 'node:timers/promises';
import type { NodeStatus } from '../kv-client.ts';
import type { DemoCluster } from './cluster.ts';

const POLL_MS = 250;

/** The delay before a killed node is restarted. */
const RESTART_DELAY_MS = 3000;

const WRITE_INTERVAL_MS = 200;

/** Prints the nodes and commands to copy. */
export async function printInstructions(
  cluster: DemoCluster,
  directory: string | null,
  print: (line: string) => void,
): Promise<void> {
  const leader = await cluster.leader();
  const [follower = leader, other = leader] = cluster.nodes.filter(({ id }) => id !== leader.id);
  print('');
  for (const { id, client, pid } of cluster.nodes) {
    print(`  node ${id}  ${client.url}  pid ${pid}  ${id === leader.id ? 'leader' : 'follower'}`);
  }
  print(`\nOpen ${other.client.url}/raft/ui. The demo keeps writing the key "clock". Try in another terminal:\n`);
  const commands = [
    [`curl -X PUT ${follower.client.url}/kv/hello -d '"world"'`, 'write through a follower'],
    [`curl ${other.client.url}/kv/hello`, 'read it elsewhere, linearizably'],
    [`curl ${other.client.url}`, 'list all endpoints'],
    [`kill -9 ${leader.pid}`, 'kill the leader'],
  ] as const;
  for (const [command, what] of commands) print(`  ${command.padEnd(60)}# ${what}`);
  if (directory === null) {
    print('\nThe nodes keep everything in memory: one that was killed does not come back under its old id.');
    print('Replace it: DELETE /members/ID and POST /members on the leader. Ctrl-C stops everything.\n');
  } else {
    print(
      `\nA node that was killed comes back after ${RESTART_DELAY_MS / 1000} seconds, with its data, and catches up.`,
    );
    print(`The data is in ${directory}. Ctrl-C stops everything; to continue with the same data later:\n`);
    print(`  npm run demo -- --data ${directory}\n`);
  }
}

/** Restarts nodes that have exited, after a delay, until the signal aborts. */
export async function restartExited(
  cluster: DemoCluster,
  print: (line: string) => void,
  signal: AbortSignal,
): Promise<void> {
  const ids = cluster.nodes.map(({ id }) => id);
  while (!signal.aborted) {
    const missing = ids.find((id) => cluster.nodes.every((node) => node.id !== id));
    await delay(missing === undefined ? POLL_MS : RESTART_DELAY_MS, undefined, { signal }).catch(() => undefined);
    if (missing === undefined || signal.aborted) continue;
    const { pid } = await cluster.start(missing);
    print(`${clockTime()}  node ${missing} is back with its data, pid ${pid}`);
  }
}

/** Writes a few times per second until the signal aborts, so that the dashboard has something to chart. */
export async function keepWriting(cluster: DemoCluster, signal: AbortSignal): Promise<void> {
  for (let count = 0; !signal.aborted; count += 1) {
    const { nodes } = cluster;
    // A write fails or waits while its node is down, or there is no leader. `watch` reports that.
    nodes[count % nodes.length]?.client.set('clock', clockTime()).catch(() => undefined);
    await delay(WRITE_INTERVAL_MS, undefined, { signal }).catch(() => undefined);
  }
}

/** Prints the leader whenever it changes, until the signal aborts. */
export async function watch(cluster: DemoCluster, print: (line: string) => void, signal: AbortSignal): Promise<void> {
  let shown = '';
  while (!signal.aborted) {
    const line = describe(await cluster.statuses());
    if (line !== shown && !signal.aborted) print(`${clockTime()}  ${line}`);
    shown = line;
    await delay(POLL_MS, undefined, { signal }).catch(() => undefined);
  }
}

function describe(statuses: readonly NodeStatus[]): string {
  const roles = statuses.map(({ id, role }) => `${id} ${role}`).join(', ');
  const leader = statuses.filter(({ role }) => role === 'leader').sort((a, b) => b.term - a.term)[0];
  if (leader === undefined) return `no leader (${roles})`;
  return `node ${leader.id} leads in term ${leader.term}, voters ${leader.voters.join(', ')} (${roles})`;
}

function clockTime(): string {
  return new Date().toISOString().slice(11, 23);
}
