/** Starts, kills and queries the demo's nodes, which are real processes on loopback. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { KvClient, KvError, type NodeStatus } from '../kv-client.ts';

const NODE_FILE = fileURLToPath(new URL('../node.ts', import.meta.url));
const PORTS_FILE = 'ports.json';
const POLL_MS = 50;

/** The nodes that form the cluster. */
const INITIAL_IDS: readonly number[] = [1, 2, 3];

export interface DemoNode {
  readonly id: number;
  readonly pid: number;
  readonly address: string;
  readonly client: KvClient;
  readonly process: ChildProcess;
}

export interface DemoClusterOptions {
  /** The parent of the nodes' data directories, or `null` to keep the data in memory. */
  readonly directory: string | null;
}

export class DemoCluster {
  readonly #directory: string | null;
  readonly #nodes = new Map<number, DemoNode>();
  /** The port of each node. A restarted node must reuse it, because the membership records its address. */
  readonly #ports = new Map<number, number>();

  constructor({ directory }: DemoClusterOptions) {
    this.#directory = directory;
  }

  /** The running nodes, sorted by id. */
  get nodes(): readonly DemoNode[] {
    return [...this.#nodes.values()].sort((a, b) => a.id - b.id);
  }

  /** Starts three nodes. Returns true if they formed a cluster, and false if their data already belongs to one. */
  async form(): Promise<boolean> {
    const known = await this.#readPorts();
    for (const [id, port] of known.length > 0 ? known : await freePorts(INITIAL_IDS)) this.#ports.set(id, port);
    await this.#writePorts();
    await Promise.all(INITIAL_IDS.map((id) => this.start(id)));
    await this.leader();
    if (known.length === 0) await this.#waitForVoters();
    return known.length === 0;
  }

  /** A new cluster elects its leader a moment before all nodes have learned who the voters are. */
  async #waitForVoters(timeoutMs = 10_000): Promise<void> {
    const deadlineMs = performance.now() + timeoutMs;
    while ((await this.statuses()).some(({ voters }) => voters.length === 0)) {
      if (performance.now() >= deadlineMs) throw new Error(`the cluster did not form within ${timeoutMs} ms`);
      await delay(POLL_MS);
    }
  }

  /** Starts a node and waits until it listens. A restarted node keeps its address and its data. */
  async start(id: number): Promise<DemoNode> {
    const where = ['--port', String(this.#ports.get(id) ?? 0)];
    const peers = INITIAL_IDS.map((peer) => `127.0.0.1:${this.#ports.get(peer)}`);
    if (INITIAL_IDS.includes(id)) where.push('--peers', peers.join());
    if (this.#directory !== null) where.push('--data', join(this.#directory, `node-${id}`));
    const child = fork(NODE_FILE, ['--id', String(id), ...where], {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    });
    child.once('exit', () => this.#nodes.delete(id));
    const started = once(child, 'message') as Promise<[{ readonly address: string }]>;
    const failed = once(child, 'exit').then(([code]) => {
      throw new Error(`node ${id} exited with code ${String(code)} during startup`);
    });
    const [{ address }] = await Promise.race([started, failed]);
    const node = { id, pid: child.pid ?? 0, address, client: new KvClient(address), process: child };
    this.#nodes.set(id, node);
    this.#ports.set(id, Number(address.split(':')[1]));
    return node;
  }

  /** Sends SIGKILL, so the node neither shuts down nor flushes. */
  async kill(id: number): Promise<void> {
    const node = this.#nodes.get(id);
    if (node === undefined) return;
    const ended = once(node.process, 'exit');
    node.process.kill('SIGKILL');
    await ended;
  }

  async stop(): Promise<void> {
    const running = this.nodes.filter(({ process }) => process.exitCode === null && process.signalCode === null);
    const ended = running.map(({ process }) => once(process, 'exit'));
    for (const { process } of running) process.kill('SIGTERM');
    const isDone = await Promise.race([Promise.all(ended).then(() => true), delay(3000, false, { ref: false })]);
    if (!isDone) for (const { process } of running) process.kill('SIGKILL');
  }

  async #readPorts(): Promise<readonly [number, number][]> {
    if (this.#directory === null) return [];
    try {
      return JSON.parse(await readFile(join(this.#directory, PORTS_FILE), 'utf8')) as [number, number][];
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
      throw error;
    }
  }

  async #writePorts(): Promise<void> {
    if (this.#directory === null) return;
    await writeFile(join(this.#directory, PORTS_FILE), JSON.stringify([...this.#ports]));
  }

  /** Returns the status of every node that responds. */
  async statuses(): Promise<readonly NodeStatus[]> {
    const results = await Promise.allSettled(this.nodes.map(({ client }) => client.status()));
    return results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []));
  }

  /** Waits until there is a leader, and returns it. */
  async leader(timeoutMs = 10_000): Promise<DemoNode> {
    const deadlineMs = performance.now() + timeoutMs;
    while (performance.now() < deadlineMs) {
      const statuses = await this.statuses();
      const leading = statuses.filter(({ role }) => role === 'leader').sort((a, b) => b.term - a.term)[0];
      const node = leading === undefined ? undefined : this.#nodes.get(leading.id);
      if (node !== undefined) return node;
      await delay(POLL_MS);
    }
    throw new Error(`no leader was elected within ${timeoutMs} ms`);
  }
}

/** Finds free ports in advance, because each node needs all addresses when it starts. */
async function freePorts(ids: readonly number[]): Promise<readonly [number, number][]> {
  const servers = ids.map(() => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server, position): [number, number] => [
    ids[position] ?? 0,
    (server.address() as AddressInfo).port,
  ]);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

/** Retries a call after transient errors, on each node in turn. */
export async function retrying<T>(nodes: () => readonly DemoNode[], call: (node: DemoNode) => Promise<T>): Promise<T> {
  const deadlineMs = performance.now() + 20_000;
  for (let attempt = 0; ; attempt += 1) {
    const available = nodes();
    const node = available[attempt % Math.max(1, available.length)];
    try {
      if (node === undefined) throw new Error('no node is running');
      return await call(node);
    } catch (error) {
      const isFinal = error instanceof KvError && !error.isTransient;
      if (isFinal || performance.now() > deadlineMs) throw error;
      await delay(10);
    }
  }
}
