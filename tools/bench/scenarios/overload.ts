/** What is left of a cluster's capacity when it is asked for many times as much. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { DEFAULT_CONFIG } from 'zlayer-consensus';
import { findPeers, onCluster, type System } from '../peers/systems.ts';
import { type Figure, type Floor, plainFigure } from '../support/figure.ts';
import { HttpCluster } from '../support/http-cluster.ts';
import { HOT_KEYS } from '../support/key-value.ts';
import { chosenCases, repeat } from '../support/measure.ts';
import type { NodeSetup } from '../support/node-commands.ts';
import { NodeHandle } from '../support/node-handle.ts';
import { commonP99Ms, type OfferResult } from '../support/offer.ts';
import type { Scenario, ScenarioSettings } from '../support/scenario.ts';

interface Case {
  readonly name: string;
  readonly open: System['open'];
  /** Twice the capacity comes from within the leader, or ten times from all other nodes. */
  readonly isFromLeader: boolean;
  /** Instead, 1,024 callers send 1 MiB each, again and again. */
  readonly isLarge?: boolean;
  /** Another system: it has no goals, and nothing is known of its inside. */
  readonly isPeer?: boolean;
}

const SETUPS: Readonly<Record<string, NodeSetup>> = {
  plain: {},
  'slow apply': { applyMs: 0.2 },
  'slow follower': { slowDiskOf: 3 },
  'slow leader': { slowDiskOf: 1 },
};

const GOALS = {
  capacity: { unit: 'ops/s', floor: null },
  offered: { unit: 'x', floor: null },
  done: { unit: '%', floor: { atLeast: 80 } },
  'p99 of the accepted': { unit: 'ms', floor: { atMost: 1000 } },
  'worst p99 of a node': { unit: 'ms', floor: { atMost: 1000 } },
  'failed, not refused': { unit: 'calls', floor: { atMost: 0 } },
  'changes of leader': { unit: '', floor: { atMost: 0 } },
  'event loop p99': { unit: 'ms', floor: { atMost: DEFAULT_CONFIG.heartbeatIntervalMs } },
  'memory in use': { unit: 'x', floor: { atMost: 1.3 } },
} satisfies Record<string, { unit: string; floor: Floor | null }>;

async function* measure(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  const peers = settings.hasPeers ? findPeers() : [];
  const cases: Case[] = [
    ...Object.entries(SETUPS).flatMap(([name, setup]) => bothWays({ name, open: withLearner(setup) })),
    { name: '1,024 x 1 MiB', open: withLearner({}), isFromLeader: true, isLarge: true },
    ...peers.flatMap((peer) =>
      bothWays({ ...peer, isPeer: true }).filter(({ isFromLeader }) => isFromLeader || peer.isForwarding),
    ),
  ];
  const durationMs = 1000 * (settings.seconds ?? (settings.isQuick ? 2 : 60));
  for (const each of chosenCases(settings, cases)) {
    const runs = await repeat(settings.repeats, () => onCluster(each.open, (on) => overrun(on, each, durationMs)));
    for (const [what, { unit, floor }] of Object.entries(GOALS)) {
      const values = runs.flatMap((run) => run[what] ?? []);
      if (values.length > 0) {
        yield plainFigure(`${each.name}: ${what}`, unit, values, each.isPeer === true ? null : floor);
      }
    }
  }
}

function bothWays(given: Omit<Case, 'isFromLeader'>): Case[] {
  return [
    { ...given, name: `${given.name}, 10x`, isFromLeader: false },
    { ...given, name: `${given.name}, 2x`, isFromLeader: true },
  ];
}

function withLearner(setup: NodeSetup): System['open'] {
  return async (directory) => {
    const { nodes, leader } = await HttpCluster.open(3, { ...setup, directory });
    const learner = await NodeHandle.start(4, { ...setup, directory: join(directory, 'node-4') });
    await leader.call('add-learner', { nodeId: learner.nodeId, address: learner.address });
    return new HttpCluster([...nodes, learner]);
  };
}

async function overrun(cluster: HttpCluster, given: Case, durationMs: number): Promise<Record<string, number>> {
  const { isFromLeader, isLarge = false, isPeer = false } = given;
  const callers = cluster.nodes.filter((node) => (node === cluster.leader) === isFromLeader);
  const request = isLarge ? { bytes: 1024 * 1024, keys: 8 } : { bytes: 256, keys: HOT_KEYS };
  const capacityMs = Math.min(durationMs, 3000);
  const inFlight = isLarge ? 32 : Math.floor(1024 / callers.length);
  const saturate = (ms = capacityMs) => capacityOf(callers, { ...request, inFlight, durationMs: ms, isPeer });
  const memory = async (ms: number): Promise<number> => (isPeer ? 0 : await memoryDuring(cluster, ms));
  const term = async (): Promise<number> => Math.max(...(await cluster.statuses()).map((status) => status.term));

  // Until the code is compiled a node does less than it can, and twice that would be no overload.
  await saturate();
  const [, memoryBefore] = await Promise.all([saturate(), memory(capacityMs)]);
  // For a second or two, queues hide a slow disk.
  const capacity = await saturate(2 * capacityMs);
  // The flood meets a cluster that has little to do.
  await capacityOf(callers, { ...request, inFlight: 1, durationMs: 500, isPeer });
  const termBefore = await term();
  const excess = isLarge ? { callers: 1024 } : { perSecond: ((isFromLeader ? 2 : 10) * capacity) / callers.length };
  // Nodes without callers tell how their event loop fares.
  const offers = (isPeer ? callers : cluster.nodes).map((node) =>
    node.call('offer', { ...request, load: { ...(callers.includes(node) && excess), durationMs } }),
  );
  const [results, memoryNow] = await Promise.all([Promise.all(offers), memory(durationMs)]);
  for (const { failed, failure } of results.filter((result) => result.failure !== undefined)) {
    console.error(`${given.name}: ${failed} calls of a node failed, the first with ${failure}`);
  }
  const sum = (value: (result: OfferResult) => number): number => results.reduce((all, each) => all + value(each), 0);
  return {
    capacity,
    offered: sum(({ done, refused, failed }) => done + refused + failed) / (durationMs / 1000) / capacity,
    done: (100 * sum(({ done, seconds }) => done / seconds)) / capacity,
    'p99 of the accepted': commonP99Ms(results),
    'worst p99 of a node': Math.max(...results.map(({ p99Ms }) => p99Ms)),
    'failed, not refused': sum(({ failed }) => failed),
    'changes of leader': (await term()) - termBefore,
    ...(!isPeer && {
      'event loop p99': Math.max(...results.map(({ loopDelayP99Ms }) => loopDelayP99Ms)),
      'memory in use': memoryNow / memoryBefore,
    }),
  };
}

/** What closed loops get done per second, in the processes that then offer more. A slow node of ours refuses even these. */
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

/** The most that any node has in heap and buffers after a collection, looked at twice while a load of that length runs. */
async function memoryDuring({ nodes }: HttpCluster, durationMs: number): Promise<number> {
  const looks = nodes.flatMap((node, at) =>
    [0.5, 0.7].map((share) => sleep((share + at / 20) * durationMs).then(() => node.call('live-bytes', null))),
  );
  return Math.max(...(await Promise.all(looks)));
}

export const overload: Scenario = {
  name: 'overload',
  title: '10x the capacity from followers and a learner, or 2x from the leader, for 60 s; four durable processes',
  measure,
};
