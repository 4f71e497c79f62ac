/**
 * The last part of each run of `app`: a command overflows the stack on all nodes or only on some, and a node may crash
 * meanwhile. Nodes are then allowed to stop, which would end the other checks, so this part has a cluster of its own.
 */

import { appBuilder } from '../../../packages/consensus/src/app/builder.ts';
import type { PartialConfig } from '../../../packages/consensus/src/base/config.ts';
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { AppHost } from '../../../packages/consensus/src/node/node-app.ts';
import { startTestCluster } from '../../../packages/testing/src/cluster/test-cluster.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { Tally } from '../tally.ts';
import type { Trace } from '../trace.ts';

export const OVERFLOW_SITUATIONS = [
  'overflow failed its command',
  'overflow stopped a node',
  'crash after an overflowing command was acknowledged',
] as const;

export interface OverflowDeps {
  readonly seed: number;
  readonly nodes: number;
  readonly config: PartialConfig;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly situations: Pick<Tally<(typeof OVERFLOW_SITUATIONS)[number]>, 'count'>;
  readonly onViolation: (property: string, message: string) => void;
}

type Outcome = 'acknowledged' | 'failed' | 'unknown';

const { command, query, define } = appBuilder(() => ({ count: 0 }));

/** The command overflows in the processes for which `overflows` returns true when they start. */
function appOf(overflows: () => boolean) {
  const instantiate = (host?: AppHost) => {
    const isTooDeep = overflows();
    const add = command({
      run(state) {
        state.count += 1;
        if (isTooDeep) {
          throw new RangeError('Maximum call stack size exceeded');
        }
      },
    });
    return define({ commands: { add }, queries: { count: query({ run: ({ count }) => count }) } }).instantiate(host);
  };
  return { instantiate };
}

export async function runOverflow(deps: OverflowDeps): Promise<void> {
  const { seed, nodes, config, random, trace, situations, onViolation } = deps;
  const unitMs = config.electionTimeoutMaxMs ?? 0;
  const isUniform = random.chance(0.3);
  let isRestart = false;
  // A new process has compiled nothing yet, and so has the largest frames.
  const app = appOf(() => isUniform || isRestart || random.chance(0.65));
  const cluster = await startTestCluster({ app, seed, nodes, config });
  const leader = await cluster.leader();
  const caller = random.chance(0.5) ? leader : cluster.node(random.pick(cluster.ids));
  const victim = random.pick([null, caller.nodeId, caller.nodeId, leader.nodeId, random.pick(cluster.ids)]);
  const seen: { outcome: Outcome | null } = { outcome: null };
  const call = caller.commands.add().then((): Outcome => 'acknowledged', outcomeOf);
  void call.then((outcome) => Object.assign(seen, { outcome }));
  await (random.chance(0.6) ? cluster.run(call) : cluster.advance(random.between(0, 20)));
  trace.line(victim, `overflow: the call of node ${caller.nodeId} is ${seen.outcome ?? 'open'}`);
  const running = new Map(cluster.ids.map((id) => [id, cluster.node(id)]));
  if (victim !== null) {
    situations.count('crash after an overflowing command was acknowledged', seen.outcome === 'acknowledged');
    cluster.crash(victim);
    running.delete(victim);
    await cluster.advance(random.between(0, 2 * unitMs));
    isRestart = true;
    // The start fails if the outcome of the command is in doubt.
    await cluster.restart(victim).then((node) => running.set(victim, node), outcomeOf);
  }
  await cluster.advance(2 * unitMs);
  const limit = { timeoutMs: 2 * unitMs };
  const reads = [...running.values()].map((node) => node.queries.count(undefined, limit).catch(() => null));
  const counts = (await cluster.run(Promise.all(reads))).filter((count) => count !== null);
  const servingCount = [...running.values()].filter(({ signal }) => !signal.aborted).length;
  situations.count('overflow failed its command', seen.outcome === 'failed');
  situations.count('overflow stopped a node', servingCount < nodes);
  const description = `the call is ${seen.outcome}, ${servingCount} of ${nodes} nodes run, and they read [${counts}]`;
  if (counts.includes(0) && seen.outcome === 'acknowledged') {
    onViolation('an overflow loses no acknowledged write', description);
  }
  if (counts.includes(1) && seen.outcome === 'failed') {
    onViolation('a failed command changes nothing', description);
  }
  if (isUniform && victim === null && (seen.outcome !== 'failed' || counts.length < nodes)) {
    onViolation('an overflow on all nodes fails only its command', description);
  }
}

function outcomeOf(error: unknown): Outcome {
  if (!ConsensusError.is(error)) {
    throw error;
  }
  return error.code === 'APPLY_FAILED' ? 'failed' : 'unknown';
}
