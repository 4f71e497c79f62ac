/** Measures how much of its capacity a cluster retains when the offered load far exceeds it. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { DEFAULT_CONFIG } from 'zlayer-consensus';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { findPeers, type System, withCluster } from '../peers/systems.ts';
import { type Figure, plainFigure, type Target } from '../support/figure.ts';
import { HttpCluster, NodeHandle } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import { combinedP99Ms, type OfferResult } from '../support/load.ts';
import type { NodeSetup } from '../support/node-methods.ts';
import { chosenCases, repeat, type Scenario, type ScenarioSettings } from '../support/scenario.ts';

interface Case {
  readonly name: string;
  readonly open: System['open'];
  /** If true, the leader's process offers twice the capacity. Otherwise the other nodes together offer ten times. */
  readonly isFromLeader: boolean;
  /** If true, the load is 1,024 closed-loop callers with 1 MiB requests instead. */
  readonly isLarge?: boolean;
  /** True for other Raft implementations. They have no targets, and report neither memory nor event loop delay. */
  readonly isPeer?: boolean;
}

const SETUPS: Readonly<Record<string, NodeSetup>> = {
  plain: {},
  'slow apply': { applyMs: 0.2 },
  'slow follower': { slowDiskOf: 3 },
  'slow leader': { slowDiskOf: 1 },
};

const FIGURES = {
  capacity: { unit: 'ops/s', target: null },
  offered: { unit: 'x', target: null },
  done: { unit: '%', target: { atLeast: 80 } },
  'p99 of accepted calls': { unit: 'ms', target: { atMost: 1000 } },
  'worst p99 of a node': { unit: 'ms', target: { atMost: 1000 } },
  'failed, excluding BUSY': { unit: 'calls', target: { atMost: 0 } },
  'leader changes': { unit: '', target: { atMost: 0 } },
  'event loop p99': { unit: 'ms', target: { atMost: DEFAULT_CONFIG.heartbeatIntervalMs } },
  'memory in use': { unit: 'x', target: { atMost: 1.3 } },
} satisfies Record<string, { unit: string; target: Target | null }>;

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const peers = settings.hasPeers ? findPeers() : [];
  const cases: Case[] = [
    ...Object.entries(SETUPS).flatMap(([name, setup]) => withBothLoads({ name, open: withLearner(setup) })),
    { name: '1,024 x 1 MiB', open: withLearner({}), isFromLeader: true, isLarge: true },
    ...peers.flatMap((peer) =>
      withBothLoads({ ...peer, isPeer: true }).filter(({ isFromLeader }) => isFromLeader || peer.isForwarding),
    ),
  ];
  const durationMs = 1000 * (settings.seconds ?? (settings.isQuick ? 2 : 60));
  for (const each of chosenCases(settings, cases)) {
    const runs = await repeat(settings.repeats, () =>
      withCluster(each.open, (on) => measureOverload(on, each, durationMs)),
    );
    for (const [label, { unit, target }] of Object.entries(FIGURES)) {
      const values = runs.flatMap((run) => run[label] ?? []);
      if (values.length > 0) {
        yield plainFigure(`${each.name}: ${label}`, unit, values, each.isPeer === true ? null : target);
      }
    }
  }
}

function withBothLoads(loadCase: Omit<Case, 'isFromLeader'>): Case[] {
  return [
    { ...loadCase, name: `${loadCase.name}, 10x`, isFromLeader: false },
    { ...loadCase, name: `${loadCase.name}, 2x`, isFromLeader: true },
  ];
}

function withLearner(setup: NodeSetup): System['open'] {
  return async (directory) => {
    const { nodes, leader } = await HttpCluster.open(3, { ...setup, directory });
    const addresses = [...nodes.map(({ address }) => address), ...(await freeAddresses(1))];
    const learner = await NodeHandle.start(4, { ...setup, addresses, directory: join(directory, 'node-4') });
    await leader.call('add-learner', { nodeId: learner.nodeId, address: learner.address });
    return new HttpCluster([...nodes, learner]);
  };
}

async function measureOverload(
  cluster: HttpCluster,
  loadCase: Case,
  durationMs: number,
): Promise<Record<string, number>> {
  const { isFromLeader, isLarge = false, isPeer = false } = loadCase;
  const callers = cluster.nodes.filter((node) => (node === cluster.leader) === isFromLeader);
  const request = isLarge ? { bytes: 1024 * 1024, keys: 8 } : { bytes: 256, keys: HOT_KEYS };
  const capacityMs = Math.min(durationMs, 3000);
  const inFlight = isLarge ? 32 : Math.floor(1024 / callers.length);
  const saturate = (ms = capacityMs) => capacityOf(callers, { ...request, inFlight, durationMs: ms, isPeer });
  const memory = async (ms: number): Promise<number> => (isPeer ? 0 : await memoryDuring(cluster, ms));
  const term = async (): Promise<number> => Math.max(...(await cluster.statuses()).map((status) => status.term));

  // Warm up first. A cold node is slower, and twice its cold capacity might not be an overload.
  await saturate();
  const [, memoryBefore] = await Promise.all([saturate(), memory(capacityMs)]);
  // Measure for longer, because queues hide a slow disk for a second or two.
  const capacity = await saturate(2 * capacityMs);
  // Let the queues drain, so that the overload starts on a nearly idle cluster.
  await capacityOf(callers, { ...request, inFlight: 1, durationMs: 500, isPeer });
  const termBefore = await term();
  const excess = isLarge ? { callers: 1024 } : { perSecond: ((isFromLeader ? 2 : 10) * capacity) / callers.length };
  // Nodes without callers get an empty load, so that they still report their event loop delay.
  const offers = (isPeer ? callers : cluster.nodes).map((node) =>
    node.call('offer', { ...request, load: { ...(callers.includes(node) && excess), durationMs } }),
  );
  const [results, memoryNow] = await Promise.all([Promise.all(offers), memory(durationMs)]);
  for (const { failed, failure } of results.filter((result) => result.failure !== undefined)) {
    console.error(`${loadCase.name}: ${failed} calls failed on one node; first error: ${failure}`);
  }
  const sum = (value: (result: OfferResult) => number): number => results.reduce((all, each) => all + value(each), 0);
  return {
    capacity,
    offered: sum(({ done, rejected, failed }) => done + rejected + failed) / (durationMs / 1000) / capacity,
    done: (100 * sum(({ done, seconds }) => done / seconds)) / capacity,
    'p99 of accepted calls': combinedP99Ms(results),
    'worst p99 of a node': Math.max(...results.map(({ p99Ms }) => p99Ms)),
    'failed, excluding BUSY': sum(({ failed }) => failed),
    'leader changes': (await term()) - termBefore,
    ...(!isPeer && {
      'event loop p99': Math.max(...results.map(({ loopDelayP99Ms }) => loopDelayP99Ms)),
      'memory in use': memoryNow / memoryBefore,
    }),
  };
}

/** Measures closed-loop throughput. Our nodes use `offer`, which tolerates the rejections that a slow node returns. */
async function capacityOf(
  callers: readonly NodeHandle[],
  {
    inFlight,
    durationMs,
    isPeer,
    ...request
  }: Record<'bytes' | 'keys' | 'inFlight' | 'durationMs', number> & { isPeer: boolean },
): Promise<number> {
  const rates = callers.map(async (node) => {
    const result = isPeer
      ? await node.call('propose', { ...request, load: { inFlight, length: { durationMs } } })
      : await node.call('offer', { ...request, load: { callers: inFlight, durationMs } });
    return ('done' in result ? result.done : result.operations) / result.seconds;
  });
  return (await Promise.all(rates)).reduce((total, rate) => total + rate);
}

/** Returns the highest live memory of any node, sampled twice per node during a load of `durationMs`. */
async function memoryDuring({ nodes }: HttpCluster, durationMs: number): Promise<number> {
  const samples = nodes.flatMap((node, at) =>
    [0.5, 0.7].map((share) => sleep((share + at / 20) * durationMs).then(() => node.call('live-bytes', null))),
  );
  return Math.max(...(await Promise.all(samples)));
}

export const overload: Scenario = {
  name: 'overload',
  title: '10x the capacity from followers and a learner, or 2x from the leader, for 60 s; four durable processes',
  measure,
};
