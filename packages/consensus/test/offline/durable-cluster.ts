/** A `NodeCluster` on real data directories, for the tests of the offline tools. */

import { readdir, readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { LmdbStateMachine } from '../../../lmdb/src/index.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/index.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import type { ConsensusConfig } from '../../src/base/config.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { ConsensusNode } from '../../src/node/consensus-node.ts';
import { inspectStorage } from '../../src/offline/inspect.ts';
import { addressOf, NodeCluster, REAL_TIME } from '../support/cluster.ts';

export interface Put {
  readonly key: string;
  readonly value: number;
}

export type KvNode = ConsensusNode<Put, number>;

export interface Running {
  readonly node: KvNode;
  readonly state: () => ReadonlyMap<string, number>;
}

export interface StartOptions {
  readonly id: NodeId;
  readonly directory: string;
  readonly config?: Partial<ConsensusConfig>;
  /** Default: `addressOf(id)`. */
  readonly address?: string;
  /** Runs before each request is applied. If it throws, the node stops. */
  readonly onApply?: (request: Put) => void;
}

/** A temporary directory and the nodes that run in it. After the test, the nodes are stopped and it is removed. */
export class Workspace extends NodeCluster<Running> {
  static async prepare(t: TestContext): Promise<Workspace> {
    return new Workspace({ ports: REAL_TIME, config: { clusterName: 'test' }, test: t });
  }

  /** The default data directory of node `id`. */
  directory(id: NodeId): string {
    return this.at(`node-${id}`);
  }

  async start(id: NodeId, options: Partial<StartOptions> = {}): Promise<Running> {
    const { directory = this.directory(id), config, address, onApply } = options;
    const stateMachine = new MemStateMachine<Map<string, number>, Put, number>({
      initialState: () => new Map(),
      fatalApplyErrors: true,
      apply: (state, request) => {
        onApply?.(request);
        const { key, value } = request;
        state.set(key, value);
        return value;
      },
    });
    const storage = await openDurableStorage({ directory });
    const node = await this.build(id, { storage, stateMachine, address, config });
    return this.register({ node, state: () => stateMachine.state });
  }

  /** Starts a single-node cluster and sets `k` to each value from 1 to `count`. */
  async single(count: number, options: Partial<StartOptions> = {}): Promise<Running> {
    const running = await this.start(1, options);
    await running.node.bootstrap();
    await write(running.node, count);
    return running;
  }

  /** Starts three voters. The first one is the leader. */
  async three(options: Partial<StartOptions> = {}): Promise<readonly [Running, Running, Running]> {
    const first = await this.start(1, options);
    const second = await this.start(2, options);
    const third = await this.start(3, options);
    await first.node.bootstrap();
    await first.node.addVoter(2, addressOf(2));
    await first.node.addVoter(3, addressOf(3));
    return [first, second, third];
  }

  async removeSnapshots(directory: string): Promise<void> {
    await rm(join(directory, 'snapshots'), { recursive: true });
  }
}

export interface DiskNode {
  readonly node: KvNode;
  readonly valueAt: (key: string) => number | undefined;
}

/** Starts a node with an LMDB state, in its data directory or in `stateDirectory`. */
export async function startOnDisk(
  workspace: Workspace,
  id: NodeId,
  directory: string,
  stateDirectory?: string,
): Promise<DiskNode> {
  const storage = await openDurableStorage({ directory });
  const stateMachine = new LmdbStateMachine<Put, number>({
    directory: stateDirectory ?? storage.stateDirectory,
    apply: (transaction, { key, value }) => {
      transaction.table<string, number>('values').put(key, value);
      return value;
    },
  });
  const node = await workspace.build(id, { storage, stateMachine });
  return { node, valueAt: (key) => stateMachine.read((view) => view.table<string, number>('values').get(key)) };
}

/** Sets `key` to each value from 1 to `count`, one write at a time. */
export async function write(node: KvNode, count: number, key: string = 'k'): Promise<void> {
  for (let value = 1; value <= count; value += 1) {
    await node.propose({ key, value });
  }
}

/** Builds a snapshot and purges all entries that it covers. */
export async function compact(node: KvNode): Promise<void> {
  const { lastApplied } = node.metrics();
  if (lastApplied === null) {
    throw new Error('nothing was applied');
  }
  await node.raft.trigger().snapshot();
  await node.wait().snapshot(lastApplied);
  await node.raft.trigger().purgeLog(lastApplied.index);
  await node.wait().purged(lastApplied);
}

/** Simulates a node that is killed right after it has stored a peer's snapshot, before its state and log change. */
export async function receiveSnapshot({ from, to }: { readonly from: string; readonly to: string }): Promise<void> {
  const snapshots = new FileSnapshotStore({ directory: join(from, 'snapshots') });
  const storage = await openDurableStorage({ directory: to });
  const { identity } = await inspectStorage({ directory: to });
  if (identity === null) {
    throw new Error(`${to} is of no node`);
  }
  await snapshots.open();
  await storage.snapshotStore.open(identity);
  const reader = await snapshots.latest();
  if (reader === null) {
    throw new Error(`${from} has no snapshot`);
  }
  const writer = await storage.snapshotStore.create(reader.snapshot.meta, reader.snapshot.codecId);
  for await (const chunk of reader.chunks(0)) {
    await writer.write(chunk);
  }
  await writer.publish();
  await writer.close({ keep: false });
  await storage.close();
  await snapshots.close();
}

/** Returns the contents of every file, except lock files and LMDB's reader table. */
export async function contentOf(directory: string): Promise<ReadonlyMap<string, string>> {
  const content = new Map<string, string>();
  for (const name of (await readdir(directory, { recursive: true })).sort()) {
    const path = join(directory, name);
    if ((await stat(path)).isDirectory()) {
      content.set(name, 'directory');
    } else if (!/(^|\/)lock\./.test(name)) {
      content.set(name, (await readFile(path)).toString('base64'));
    }
  }
  return content;
}
