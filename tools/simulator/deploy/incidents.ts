/** Two incidents between the deployments of a run: a migration that throws, and a leader that accepts no connections. */

import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import type { DeployMachine } from './deploy-machine.ts';
import type { DeploySituation } from './deploy-situations.ts';
import type { Release } from './releases.ts';

/** What an incident needs from its run. */
export interface IncidentDeps {
  readonly machines: readonly DeployMachine[];
  readonly network: VirtualNetwork;
  readonly random: SeededRandom;
  readonly electionTimeoutMs: number;
  /** Restarts all machines with a release. */
  readonly rollOut: (release: Release) => Promise<void>;
  /** Makes payments for this long. */
  readonly load: (forMs: number) => Promise<void>;
  /** Returns the error that ends the run. */
  readonly violation: (outcome: 'safety' | 'liveness', property: string) => Error;
  readonly count: (name: DeploySituation) => void;
}

/** The limit for each wait, in election timeouts. */
const LIMIT_TIMEOUTS = 40;

/** The ID of a payment that is always declined, so that it proves a commit without changing the state. */
const DECLINED_ID = 0;

/** Deploys a release whose migration throws, and then the previous one or a corrected one, which it returns. */
export async function failMigration(deps: IncidentDeps, previous: Release): Promise<Release> {
  const { machines, random, rollOut, count } = deps;
  const corrected = { ...previous, maxVersion: previous.maxVersion + 1 };
  const versions = (): number[] => machines.map(({ running }) => running?.node.requestVersion() ?? 0);
  count('failed migrations');
  await rollOut({ ...corrected, hasFaultyMigration: true });
  await loadUntil(deps, 'a failed migration is reported', () => machines.every((each) => each.has('MIGRATION_FAILED')));
  await whenServing(deps, 'a failed migration stops no writes', machines);
  if (versions().includes(corrected.maxVersion)) {
    throw deps.violation('safety', 'a failed migration activates nothing');
  }
  const next = random.pick([previous, corrected]);
  await rollOut(next);
  const isSettled = (): boolean =>
    versions().every((version) => version === next.maxVersion) &&
    !machines.some((each) => each.has('MIGRATION_FAILED'));
  await loadUntil(deps, 'the next release ends a failed migration', isSettled);
  return next;
}

/** Closes the leader's port, and opens it again once the others serve without it, or have shown that they cannot. */
export async function closeLeaderPort(deps: IncidentDeps): Promise<void> {
  const { machines, network, random, electionTimeoutMs, load, count } = deps;
  const term = (): number => Math.max(...machines.map(({ running }) => running?.node.metrics().currentTerm ?? 0));
  const isReady = ({ running }: DeployMachine): boolean => running?.node.raft.runtime.health.read().ready === true;
  await loadUntil(deps, 'converges', () => machines.every(isReady));
  const leader = machines.find(({ running }) => running?.node.isLeader()) ?? random.pick(machines);
  const others = machines.filter((machine) => machine !== leader);
  count('closed ports');
  network.closedPorts.set(leader.id, random.pick(['cut', 'no-listener']));
  if (others.length > 1) {
    await whenServing(deps, 'an unreachable leader hands over', others);
  }
  const before = term();
  await load(6 * electionTimeoutMs);
  if (term() !== before) {
    throw deps.violation('liveness', 'an unreachable node causes no further elections');
  }
  network.closedPorts.clear();
  await loadUntil(deps, 'converges', () => machines.every(isReady));
}

/** Waits until a write through each of the machines has been committed. */
async function whenServing(deps: IncidentDeps, property: string, machines: readonly DeployMachine[]): Promise<void> {
  const serving = new Set<DeployMachine>();
  await loadUntil(deps, property, () => {
    for (const machine of machines.filter((each) => !serving.has(each))) {
      machine.running?.pay(DECLINED_ID).then(
        () => serving.add(machine),
        // The next round tries again.
        () => undefined,
      );
    }
    return serving.size === machines.length;
  });
}

async function loadUntil(deps: IncidentDeps, property: string, condition: () => boolean): Promise<void> {
  for (let round = 0; !condition(); round += 1) {
    if (round === 2 * LIMIT_TIMEOUTS) {
      throw deps.violation('liveness', property);
    }
    await deps.load(deps.electionTimeoutMs / 2);
  }
}
