/** Complete nodes with `snapshotOnDemand` on real directories. Their states reveal a lost or duplicated entry. */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { ConsensusConfig } from '../../../consensus/src/config.ts';
import type { ConsensusNode } from '../../../consensus/src/node/consensus-node.ts';
import { type DurableStorage, openDurableStorage } from '../../../consensus/src/storage/data-directory.ts';
import { addressOf, NodeCluster, REAL_TIME } from '../../../consensus/test/support/cluster.ts';
import { LmdbStateMachine } from '../../src/lmdb-state-machine.ts';

export interface Member {
  /** A request adds to a total, and its result is the new total. */
  readonly node: ConsensusNode<number, number>;
  readonly machine: LmdbStateMachine<number, number>;
  readonly storage: DurableStorage;
}

export interface MemberOptions {
  readonly directory?: string;
  readonly stateDirectory?: string;
  readonly snapshotOnDemand?: boolean;
  readonly config?: Partial<ConsensusConfig>;
  /** Called with the stores before the node is built. */
  readonly prepare?: (storage: DurableStorage) => void;
}

/** Purges the log every 20 entries, but after a snapshot only once the log is about as large as the state. */
const CONFIG: Partial<ConsensusConfig> = Object.freeze({
  snapshotLogsSinceLast: 20,
  snapshotLogBytesSinceLast: 0,
  maxInSnapshotLogToKeep: 0,
  snapshotChunkBytes: 256,
  minFreeDiskBytes: 0,
});

export class OnDemandCluster extends NodeCluster<Member> {
  constructor(test: TestContext) {
    super({ ports: REAL_TIME, config: CONFIG, test });
  }

  async start(id: number, options: MemberOptions = {}): Promise<Member> {
    const { directory = this.at(`node-${id}`), stateDirectory, snapshotOnDemand = true, config, prepare } = options;
    const storage = await openDurableStorage({ directory });
    prepare?.(storage);
    const machine = new LmdbStateMachine<number, number>({
      directory: stateDirectory ?? storage.stateDirectory,
      snapshotOnDemand,
      apply(transaction, add) {
        const totals = transaction.table<number, number>('totals');
        const total = (totals.get(0) ?? 0) + add;
        totals.put(0, total);
        totals.put(total, total);
        return total;
      },
    });
    const node = await this.build(id, { storage, stateMachine: machine, config });
    return this.register({ node, machine, storage });
  }

  async single(options: MemberOptions = {}): Promise<Member> {
    const member = await this.start(1, options);
    await member.node.bootstrapIfNeeded({ peers: [member.node.address] });
    return member;
  }

  /** Starts three voters. The first is the leader. */
  async three(): Promise<readonly [Member, Member, Member]> {
    const members = [await this.single(), await this.start(2), await this.start(3)] as const;
    await members[0].node.addVoter(2, addressOf(2));
    await members[0].node.addVoter(3, addressOf(3));
    return members;
  }
}

export async function count({ node }: Member, times: number): Promise<void> {
  await Promise.all(Array.from({ length: times }, () => node.propose(1)));
}

/** Writes until all given members have purged the entries that `writer` has now. Resolves with the total. */
export async function countUntilPurged(writer: Member, ...others: readonly Member[]): Promise<number> {
  let total = await writer.node.propose(1);
  const { index } = writer.node.metrics().lastApplied;
  while ([writer, ...others].some(({ node }) => node.metrics().purged.index <= index)) {
    total = await writer.node.propose(1);
  }
  return total;
}

/** Writes until `work` is done. Resolves with the total. */
export async function countDuring({ node }: Member, work: Promise<unknown>): Promise<number> {
  let isDone = false;
  const done = work.finally(() => {
    isDone = true;
  });
  const session = node.session();
  const write = async (): Promise<number> => {
    const total = await session.propose(1);
    return isDone ? total : await write();
  };
  return (await Promise.all([write(), done]))[0];
}

/** Asserts that the member's state reflects exactly `total` increments. */
export async function assertTotal({ node, machine }: Member, total: number): Promise<void> {
  const rows = await node.read(() => machine.read((transaction) => [...transaction.table('totals').range()]));
  assert.deepEqual(rows, [[0, total], ...Array.from({ length: total }, (_, i) => [i + 1, i + 1])]);
}

export function snapshotFiles({ storage }: Member): readonly string[] {
  return readdirSync(join(storage.directory, 'snapshots'));
}
