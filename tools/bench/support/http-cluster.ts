/** A cluster with one process per node, connected by HTTP on the loopback interface. */

import { type ChildProcess, fork } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import type { LoadResult } from './load.ts';
import type { NodeMethods, NodeSetup, NodeStatus } from './node-methods.ts';

export const NODE_PROCESS: URL = new URL('../node-process.ts', import.meta.url);

export class NodeHandle extends RpcClient<NodeMethods> {
  nodeId = 0;
  address = '';

  /** Starts a node in a new process. It may not be a member yet. */
  static async start(
    nodeId: number,
    setup: Omit<NodeMethods['start']['params'], 'nodeId'>,
    child: ChildProcess = fork(NODE_PROCESS),
  ): Promise<NodeHandle> {
    const node = new NodeHandle(child);
    const { address } = await node.call('start', { nodeId, ...setup });
    return Object.assign(node, { nodeId, address });
  }

  /** Suspends the process and its children. Its connections stay open and silent, like those of a lost machine. */
  freeze(): void {
    const { pid } = this.child;
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? [];
    for (const each of [pid, ...children]) {
      process.kill(Number(each), 'SIGSTOP');
    }
  }

  async stop(): Promise<void> {
    await this.call('stop', null);
    await this.disconnect();
  }
}

export class HttpCluster {
  /** The first node is the leader. */
  readonly nodes: readonly NodeHandle[];

  /** Resolves when all nodes are voters. If `directory` is set, each node stores its data in a subdirectory of it. */
  static async open(
    size: number,
    { directory, ...setup }: NodeSetup = {},
    spawn?: () => ChildProcess,
  ): Promise<HttpCluster> {
    const addresses = await freeAddresses(size);
    const starts = addresses.map((_, at) => {
      const storage = directory === undefined ? {} : { directory: join(directory, `node-${at + 1}`) };
      return NodeHandle.start(at + 1, { ...setup, ...storage, addresses }, spawn?.());
    });
    const cluster = new HttpCluster(await Promise.all(starts));
    await cluster.leader.call('lead', null);
    return cluster;
  }

  constructor(nodes: readonly NodeHandle[]) {
    this.nodes = nodes;
  }

  get leader(): NodeHandle {
    return this.#at(0);
  }

  get follower(): NodeHandle {
    return this.#at(1);
  }

  /**
   * Runs a load in the process of one node. The result includes the CPU time of all processes.
   * @throws Error if the first node is no longer the leader, which would invalidate the result
   */
  async load<Name extends 'propose' | 'read'>(
    on: NodeHandle,
    method: Name,
    params: NodeMethods[Name]['params'],
  ): Promise<LoadResult> {
    const before = await this.#cpuUs();
    const result = await on.call(method, params);
    const cpuUs = (await this.#cpuUs()) - before;
    await this.assertSameLeader();
    return { ...result, cpuUs };
  }

  /** @throws Error if the first node is no longer the leader */
  async assertSameLeader(): Promise<void> {
    const { isLeader } = await this.leader.call('status', null);
    if (!isLeader) {
      throw new Error('the leader changed under load');
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async kill(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
  }

  statuses(): Promise<readonly NodeStatus[]> {
    return Promise.all(this.nodes.map((node) => node.call('status', null)));
  }

  async #cpuUs(): Promise<number> {
    return (await this.statuses()).reduce((sum, { cpuUs }) => sum + cpuUs, 0);
  }

  #at(position: number): NodeHandle {
    const node = this.nodes[position];
    if (node === undefined) {
      throw new RangeError(`the cluster has only ${this.nodes.length} nodes`);
    }
    return node;
  }
}
