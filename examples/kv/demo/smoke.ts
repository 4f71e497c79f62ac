/** Writes while each node in turn, and then all at once, are killed and restarted. */
import { setTimeout as delay } from 'node:timers/promises';
import type { DemoCluster } from './cluster.ts';
import { differencesOn, writeKeys } from './writes.ts';

/** The shares of all writes after which the next node is killed. */
const KILL_AT = [0.1, 0.35, 0.6];
/** The share of the writes that are acknowledged while a node is down. */
const SHARE_WHILE_DOWN = 0.1;
/** The share of the writes after which all nodes are killed. */
const KILL_ALL_AT = 0.9;
const POLL_MS = 5;

/** Returns the differences between the acknowledged writes and the nodes' states; empty on success. */
export async function smoke(
  cluster: DemoCluster,
  print: (line: string) => void,
  keys: number,
): Promise<readonly string[]> {
  const written = new Map<string, string>();
  const { id: first } = await cluster.leader();
  const others = cluster.nodes.map(({ id }) => id).filter((id) => id !== first);

  print(`writing ${keys} keys, 16 at a time, through all nodes in turn`);
  const writing = writeKeys({ count: keys, prefix: 'key', nodes: () => cluster.nodes, written });
  const killing = killInTurn(cluster, [first, ...others], { written, keys }, print);
  const [gapMs] = await Promise.all([writing, killing]);
  print(`the longest pause between two acknowledged writes was ${Math.round(gapMs)} ms`);

  print(`reading all ${written.size} keys from every node, linearizably`);
  const differences = await Promise.all(cluster.nodes.map((node) => differencesOn(node, written)));
  return differences.flat();
}

async function killInTurn(
  cluster: DemoCluster,
  ids: readonly number[],
  { written, keys }: { readonly written: ReadonlyMap<string, string>; readonly keys: number },
  print: (line: string) => void,
): Promise<void> {
  for (const [turn, share] of KILL_AT.entries()) {
    const id = ids[turn % ids.length] ?? 1;
    await untilWritten(written, share * keys);
    const role = (await cluster.leader()).id === id ? 'the leader' : 'a follower';
    await cluster.kill(id);
    print(`kill -9 node ${id}, ${role}, after ${written.size} acknowledged writes`);
    await untilWritten(written, (share + SHARE_WHILE_DOWN) * keys);
    const { pid } = await cluster.start(id);
    print(`node ${id} is back with its data, pid ${pid}, after ${written.size}`);
  }
  await untilWritten(written, KILL_ALL_AT * keys);
  await Promise.all(ids.map((id) => cluster.kill(id)));
  print(`kill -9 all three nodes at once after ${written.size}`);
  await Promise.all(ids.map((id) => cluster.start(id)));
  print('all three are back with their data');
}

async function untilWritten(written: ReadonlyMap<string, string>, count: number): Promise<void> {
  while (written.size < count) await delay(POLL_MS);
}
