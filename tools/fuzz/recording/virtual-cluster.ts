/** Complete nodes in virtual time, with in-memory disks and an application that uses every kind of plain data. */

import { MemStateMachine } from '../../../packages/consensus/src/adapters/storage/memory/mem-state-machine.ts';
import { FileSnapshotStore } from '../../../packages/consensus/src/adapters/storage/snapshots/file-snapshot-store.ts';
import { FileLogStore } from '../../../packages/consensus/src/adapters/storage/wal/file-log-store.ts';
import type { Codec } from '../../../packages/consensus/src/base/ports/codec.ts';
import type { Network } from '../../../packages/consensus/src/base/ports/network.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { msgpackCodec } from '../../../packages/consensus/src/data/msgpack-codec.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { VirtualTime } from '../../../packages/testing/src/cluster/virtual-time.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { spawn } from '../../../packages/testing/src/simulated/sim-machine.ts';

export interface SampleRequest {
  readonly key: string;
  readonly value: unknown;
}

export function sampleRequest(random: SeededRandom): SampleRequest {
  return { key: `k${random.below(20)}`, value: random.chance(0.05) ? 'fails' : sampleValue(random, 3) };
}

/** Stores the value and returns the previous one. */
function applySample(state: Map<string, unknown>, { key, value }: SampleRequest): unknown {
  if (value === 'fails') {
    throw new RangeError('requested failure');
  }
  const before = state.get(key);
  state.set(key, value);
  return before;
}

export const SAMPLE_CODEC: Codec<SampleRequest, unknown> = msgpackCodec();

const LEAVES: readonly ((random: SeededRandom) => unknown)[] = [
  () => null,
  () => undefined,
  (random) => random.chance(0.5),
  (random) => random.below(2 ** 31) - 2 ** 30,
  (random) => random.next() * 1e9,
  (random) => BigInt(random.below(2 ** 31)) ** 3n,
  (random) => 'text with ü and 𝄞 '.repeat(random.below(5)),
  (random) => new Date(random.below(2 ** 31)),
  (random) => new Uint8Array(random.below(100)).fill(random.below(256)),
  (random) => new Float64Array([random.next(), Number.NaN]),
  () => '\ud834',
];

function sampleValue(random: SeededRandom, depth: number): unknown {
  if (depth === 0 || random.chance(0.4)) {
    return random.pick(LEAVES)(random);
  }
  const items = Array.from({ length: random.below(6) }, () => sampleValue(random, depth - 1));
  switch (random.below(5)) {
    case 0:
      return Object.fromEntries(items.map((item, position) => [`field${position}`, item]));
    case 1:
      return new Map(items.map((item, position) => [position, item]));
    case 2:
      return new Set(items);
    case 3: {
      // A repeated reference and a sparse array.
      const shared = { items };
      const sparse: unknown[] = [shared, shared];
      sparse[random.integer(3, 50)] = 'end';
      return sparse;
    }
    default:
      return items;
  }
}

export type SampleNode = ConsensusNode<SampleRequest, unknown>;

const SNAPSHOT_DIRECTORY = '/snapshots';
const LOG_DIRECTORY = '/log';

/** Small, so that a log has several segments. */
const SEGMENT_BYTES: number = 32 * 1024;

/** Low limits, so that a short run builds snapshots, sends them in several chunks and purges the log. */
const CONFIG = { snapshotLogsSinceLast: 16, maxInSnapshotLogToKeep: 4, snapshotChunkBytes: 1024 };

/** In virtual time. Far longer than any operation here takes. */
const TIMEOUT_MS = 60_000;

/** The clock and network that the nodes share. */
export class VirtualCluster {
  readonly time: VirtualTime = new VirtualTime();
  readonly network: VirtualNetwork;
  readonly #random: SeededRandom;

  constructor(random: SeededRandom) {
    this.#random = random;
    this.network = new VirtualNetwork({
      timeline: this.time.timeline,
      random: random.fork('network'),
      latencyMaxMs: 1,
      detectionMaxMs: 10,
    });
  }

  /** Starts a node on the given disk. `wrap` can intercept its network traffic. */
  async start(
    nodeId: NodeId,
    fileSystem: MemFileSystem,
    { codec, wrap }: { readonly codec: Codec<SampleRequest, unknown>; readonly wrap: (network: Network) => Network },
  ): Promise<SampleNode> {
    const { process, transport, builder } = spawn(this.network, nodeId, { onSettled: () => this.time.checkWaits() });
    const logStore = new FileLogStore({
      directory: LOG_DIRECTORY,
      segmentBytes: SEGMENT_BYTES,
      fileSystem,
      timers: process,
    });
    const snapshotStore = new FileSnapshotStore({
      directory: SNAPSHOT_DIRECTORY,
      fileSystem,
      blockBytes: 512,
    });
    const stateMachine = new MemStateMachine<Map<string, unknown>, SampleRequest, unknown>({
      initialState: () => new Map(),
      apply: applySample,
      clock: process,
      timers: process,
    });
    const built = builder<SampleRequest, unknown>(this.#random.fork(`node-${nodeId}`))
      .withConfig(CONFIG)
      .withCodec(codec)
      .buildWith({ logStore, snapshotStore }, stateMachine, wrap(transport));
    return await this.wait(built);
  }

  /**
   * Advances time until `work` settles.
   * @throws Error if it does not settle within the timeout
   */
  async wait<T>(work: Promise<T>): Promise<T> {
    let isSettled = false;
    const settle = (): void => {
      isSettled = true;
      this.time.checkWaits();
    };
    work.then(settle, settle);
    if (!(await this.time.wait(TIMEOUT_MS, () => isSettled))) {
      throw new Error(`an operation is still pending at ${this.time.timeline.nowMs} ms of virtual time`);
    }
    return await work;
  }
}
