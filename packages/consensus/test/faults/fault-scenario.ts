/** Runs one disk fault against a node of a cluster, and checks how the node reacts. */
import assert from 'node:assert/strict';
import type { NodeConfig } from '../../src/base/config.ts';
import { FatalError } from '../../src/base/errors.ts';
import { causesOf, FaultCluster, type FaultMember } from './fault-cluster.ts';

export type FaultRole = 'leader' | 'follower';

/**
 * - `stops`: the node stops permanently, with an error that names the cause.
 * - `steps down`: the node keeps running, but is no longer leader.
 * - `continues`: the node keeps its role.
 * - `restarts`, `does not start`: the result of starting the node after its process ended.
 * - `is rejected`: the node starts, but its peers reject its identity.
 */
export type FaultOutcome = 'stops' | 'steps down' | 'continues' | 'restarts' | 'does not start' | 'is rejected';

/** The observations of a scenario. Omitted fields are read from the node. */
export interface FaultSeen {
  readonly outcome?: FaultOutcome;
  /** An error that the node's metrics do not show. */
  readonly error?: unknown;
}

export interface FaultScenario {
  readonly fault: string;
  readonly roles: readonly FaultRole[];
  readonly config?: Partial<NodeConfig>;
  readonly expected: FaultOutcome | Readonly<Record<FaultRole, FaultOutcome>>;
  /** The pattern that the error must match, or `null` if no error is expected. */
  readonly cause: RegExp | null;
  /** The number of seeds to try, for faults with a random result. Default: 1. */
  readonly repeats?: number;
  provoke(cluster: FaultCluster, victim: FaultMember): Promise<FaultSeen>;
  /** The repair that the node needs after its disk is healed: none, a restart, or replacement by a new node. */
  readonly repair: 'none' | 'restart' | 'replace';
}

export interface FaultRow {
  readonly fault: string;
  readonly role: FaultRole;
  readonly did: string;
  readonly repair: string;
  readonly acknowledged: number;
  readonly lost: number;
}

/**
 * Injects the fault into one node of three. Checks the node's reaction, that its disk has every entry it acknowledged,
 * that the others keep accepting writes, and that all nodes have every acknowledged write after the repair.
 * @throws AssertionError
 */
export async function runFaultScenario(scenario: FaultScenario, role: FaultRole): Promise<FaultRow> {
  let acknowledged = 0;
  let did = '';
  for (let seed = 1; seed <= (scenario.repeats ?? 1); seed += 1) {
    const cluster = new FaultCluster(scenario.config, seed);
    did = await runOnce(scenario, role, cluster);
    acknowledged += cluster.acknowledged.length;
    assert.deepEqual(cluster.lost(), []);
  }
  return { fault: scenario.fault, role, did, repair: scenario.repair, acknowledged, lost: 0 };
}

/** Resolves with a description of the node's reaction. */
async function runOnce(scenario: FaultScenario, role: FaultRole, cluster: FaultCluster): Promise<string> {
  await cluster.form();
  await cluster.write(5);
  const leader = await cluster.elected();
  const victim = role === 'leader' ? leader : cluster.followersOf(leader)[0];
  assert.ok(victim !== undefined);
  const seen = await scenario.provoke(cluster, victim);
  assert.ok(victim.disk.wasHit, 'no operation triggered the fault');
  const outcome = seen.outcome ?? outcomeOf(victim, role);
  const cause = causesOf(seen.error ?? fatalErrorOf(victim));
  const expected = typeof scenario.expected === 'string' ? scenario.expected : scenario.expected[role];
  assert.equal(outcome, expected, `the node ${outcome}: ${cause}`);
  assert.match(cause, scenario.cause ?? /^$/);
  await checkAcknowledgements(cluster, victim);
  const isOut = outcome !== 'continues' && outcome !== 'restarts';
  await cluster.write(3, isOut ? cluster.others(victim) : undefined);
  victim.disk.heal();
  if (scenario.repair === 'restart') {
    await cluster.start(victim.id, victim.disk);
  }
  if (scenario.repair === 'replace') {
    await cluster.replace(victim.id);
  }
  await cluster.write(3);
  await cluster.settle();
  await cluster.close();
  return cause === '' ? outcome : `${outcome}: ${cause}`;
}

function outcomeOf(victim: FaultMember, role: FaultRole): FaultOutcome {
  if (fatalErrorOf(victim) !== null) {
    return 'stops';
  }
  return role === 'leader' && !victim.node.isLeader() ? 'steps down' : 'continues';
}

function fatalErrorOf({ node }: FaultMember): FatalError | null {
  const { stopped } = node.metrics();
  return stopped instanceof FatalError ? stopped : null;
}

/** Checks that the node's disk has every entry up to its match index on the leader. */
async function checkAcknowledgements(cluster: FaultCluster, { id, disk }: FaultMember): Promise<void> {
  const heldIndex = await disk.heldIndex();
  for (const { node } of cluster.running) {
    const matchIndex = node.metrics().replication?.get(id)?.matchIndex ?? 0;
    assert.ok(matchIndex <= heldIndex, `node ${id} has match index ${matchIndex}, but its log ends at ${heldIndex}`);
  }
}
