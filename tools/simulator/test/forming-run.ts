/** Runs one seed in which all nodes call `bootstrapIfNeeded` while faults are injected. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { callNode } from '../cluster/call-node.ts';
import { SimCluster } from '../cluster/sim-cluster.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import { drawSettings, timeUnitMs } from '../settings.ts';
import type { TraceSink } from '../trace.ts';

export interface FormingOptions {
  readonly seed: number;
  readonly nodes: number;
  /** Wipes the disk of one node at a random moment. */
  readonly isWiped: boolean;
  readonly sink?: TraceSink;
}

export interface FormingResult {
  /** The failure that an oracle or the simulator found, or `null`. */
  readonly problem: string | null;
  readonly wiped: NodeId | null;
  /** The outcome of each node's last process: `served`, an error code, or `waits`. */
  readonly ends: ReadonlyMap<NodeId, string>;
  /** The clusters that committed at least one entry. */
  readonly clusters: ReadonlySet<string>;
  readonly voters: readonly NodeId[];
}

/** In election timeouts. */
const DISTURBED = 12;
const HEALED = 60;
const SETTLED = 4;

export async function runForming({ seed, nodes: count, isWiped, sink }: FormingOptions): Promise<FormingResult> {
  const random = new SeededRandom(`forming-${seed}`);
  const settings = drawSettings(random.fork('settings'), count);
  const unitMs = timeUnitMs(settings);
  const cluster = new SimCluster(settings, random, sink ?? null);
  const nodes = Array.from({ length: count }, () => cluster.addNode());
  const ends = new Map<NodeId, string>();
  const clusters = new Set<string>();
  const peers = nodes.map(({ id }) => addressOf(id));
  // One node may initially be given a different list of peers.
  const mistaken = random.chance(0.2) ? random.pick(nodes) : null;

  cluster.onUp = (node) => {
    const isMistaken = node === mistaken && cluster.timeline.nowMs < DISTURBED * unitMs;
    const { incarnation } = node;
    ends.set(node.id, 'waits');
    const call = callNode(node, (kvNode) =>
      kvNode.bootstrapIfNeeded({ peers: isMistaken ? [...peers, addressOf(99)] : peers }),
    );
    void call.then((result) => {
      if (node.incarnation === incarnation) {
        ends.set(node.id, result.isOk ? 'served' : result.code);
      }
    });
  };
  const look = (): void => {
    for (const node of nodes) {
      const clusterId = node.node?.metrics().clusterId ?? null;
      if (clusterId !== null && (node.core?.commitIndex ?? 0) > 0) {
        clusters.add(clusterId);
      }
    }
    cluster.timeline.after(unitMs / 10, look);
  };
  look();
  const wiped = isWiped ? random.pick(nodes) : null;
  disturb({ cluster, random, wiped, mistaken, unitMs });
  await runUntilSettled(cluster, unitMs, () => [...ends.values()].includes('waits'));
  const problem = cluster.board.violation?.message ?? cluster.failure?.message ?? null;
  const voters = cluster.membership()?.configs.at(-1) ?? [];
  return { problem, wiped: wiped?.id ?? null, ends, clusters, voters };
}

/** Runs until no node has been bootstrapping for a while after the faults, since an idle cluster shows nothing new. */
async function runUntilSettled({ timeline }: SimCluster, unitMs: number, isWaiting: () => boolean): Promise<void> {
  let settledUnits = 0;
  for (let unit = DISTURBED + 1; unit <= DISTURBED + HEALED && settledUnits < SETTLED; unit += 1) {
    await timeline.run(unit * unitMs);
    settledUnits = isWaiting() ? 0 : settledUnits + 1;
  }
}

interface Disturbance {
  readonly cluster: SimCluster;
  readonly random: SeededRandom;
  readonly wiped: SimNode | null;
  readonly mistaken: SimNode | null;
  readonly unitMs: number;
}

/** Starts each node at a random time, and injects faults meanwhile. */
function disturb({ cluster, random, wiped, mistaken, unitMs }: Disturbance): void {
  const { timeline, network, nodes } = cluster;
  const at = (share: number, what: () => void): void => void timeline.after(share * DISTURBED * unitMs, what);
  /** Draws a time that is usually early, while the cluster is bootstrapping. */
  const moment = (): number => random.next() * random.pick([0.1, 0.3, 0.9]);
  const startSoon = (node: SimNode): void => at(random.next() * 0.1, () => node.start());
  const crash = (node: SimNode): void => {
    node.crash();
    startSoon(node);
  };
  for (const node of nodes) {
    at(random.chance(0.5) ? 0 : moment(), () => node.start());
  }
  for (let crashes = random.below(4); crashes > 0; crashes -= 1) {
    const node = random.pick(nodes);
    const calls = random.below(40);
    at(moment(), () => node.process?.crashAfter(calls, () => crash(node)));
  }
  const condition = { lossRate: random.pick([0, 0.2, 0.5]), delayMaxMs: random.pick([0, unitMs, 3 * unitMs]) };
  const heal = network.add({ applies: () => true, condition });
  at(moment(), () => {
    if (wiped === null) {
      return;
    }
    wiped.crash();
    wiped.loseDisk();
    startSoon(wiped);
  });
  at(1, () => {
    heal();
    for (const node of nodes) {
      node.process?.crashAfter(Number.POSITIVE_INFINITY, () => undefined);
    }
    if (mistaken !== null) {
      crash(mistaken);
    }
    for (const node of nodes) {
      startSoon(node);
    }
  });
}
