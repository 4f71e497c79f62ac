/** The properties that must hold once the faults have ended. */

import { BusyError } from '../../../packages/consensus/src/base/errors.ts';
import { mayBeSource } from '../../../packages/consensus/src/base/verdict.ts';
import { isLost } from '../../../packages/groups/src/catalogue/catalogue-state.ts';
import { LivenessFailure } from '../run/healed-phase.ts';
import { ALARM_KEYS, type GroupCalls } from './group-calls.ts';
import type { HostCluster, UpHost } from './host-cluster.ts';
import type { HostOperator } from './host-operator.ts';
import type { Release } from './host-releases.ts';

/** The limit for each step, in election timeouts. */
const LIMIT_TIMEOUTS = 100;

/** A write may fail once after the faults, since a connection or a lease from before may still have to time out. */
const WRITE_ATTEMPTS = 2;

/** @throws LivenessFailure */
export async function checkHealed(
  cluster: HostCluster,
  calls: GroupCalls,
  operator: HostOperator,
  hasDeployment: boolean,
): Promise<void> {
  const starting = (): string[] =>
    cluster.ids.flatMap((id) => (cluster.upNodes().some((up) => up.id === id) ? [] : `host ${id} is starting`));
  await settle(cluster, 'calls settle', () => [...starting(), ...calls.pending]);
  const unfinished = (): string[] => [
    ...starting(),
    ...operator.pending,
    ...misplaced(cluster),
    ...cluster.upNodes().flatMap(unfinishedWork),
  ];
  await settle(cluster, 'moves end and groups hibernate', unfinished);
  await settle(cluster, 'replicas converge', () => {
    const problems = unfinished();
    return problems.length > 0 ? problems : [...differences(cluster), ...cluster.upNodes().flatMap(unrepaired)];
  });
  await checkAlarms(cluster);
  if (hasDeployment) {
    await deploy(cluster, 'both', unfinished);
    if (cluster.releases.hasFaultyMigration) {
      await upgrade(cluster);
      cluster.releases.hasFaultyMigration = false;
      await deploy(cluster, 'both', unfinished, true);
    }
    await upgrade(cluster);
    await deploy(cluster, 'new', unfinished);
  }
  await Promise.all(calls.keys.map((key, position) => checkWrite(cluster, calls, key, position)));
}

/**
 * Follows `checkHealed`, whose writes have woken all replicas. Every group whose states differ must be in the status, and
 * the operator's call must make them equal. It may keep a wrong state.
 */
export async function checkStates(cluster: HostCluster, calls: GroupCalls): Promise<void> {
  const asleep = (): Promise<void> =>
    settle(cluster, 'groups hibernate', () => cluster.upNodes().flatMap(unfinishedWork));
  const { client } = cluster.hosts.connect(cluster.ids);
  await asleep();
  const listed = (await client.status()).groups?.diverged ?? [];
  cluster.oracles.mayClearVerdicts = true;
  for (const { id, kind, key, fenced, split } of listed) {
    const hosts =
      cluster
        .upNodes()[0]
        ?.host.parts.catalogue.find({ kind, key })
        ?.replicas.map(({ host }) => host) ?? [];
    const from = hosts.find((host) => !fenced.includes(host)) ?? split[0] ?? fenced[0];
    const limit = { timeoutMs: LIMIT_TIMEOUTS * cluster.unitMs };
    // A replica of a split that has caught up with a snapshot is refused as a source until it has been accepted.
    const verdict = from === undefined ? undefined : cluster.hosts.host(from).parts.log.summary(id)?.verdict;
    if (from !== undefined && verdict !== undefined && !mayBeSource(verdict)) {
      await client.replaceState({ ...limit, group: { kind, key }, from, to: [] });
    }
    await client.replaceState({ ...limit, group: { kind, key }, from, to: hosts.filter((host) => host !== from) });
  }
  await asleep();
  const [left] = (await client.status()).groups?.diverged ?? [];
  if (left !== undefined) {
    throw new LivenessFailure('the operator can replace states', `group ${left.key}: ${left.message}`);
  }
  for (const key of calls.keys) {
    const replicas = cluster.upNodes()[0]?.host.parts.catalogue.find({ kind: 'list', key })?.replicas ?? [];
    const groups = replicas.map(({ host }) => cluster.hosts.host(host).group('list', key));
    const flags = await Promise.all(
      groups.map((group) => group.read(({ isWrong }) => isWrong, { consistency: 'stale' })),
    );
    if (new Set(flags).size > 1) {
      throw new LivenessFailure('wrong states are reported', `group ${key} hibernates with different states`);
    }
  }
}

/** Restarts all hosts that run an earlier release or, for a correction, all. */
async function deploy(
  cluster: HostCluster,
  release: Release,
  unfinished: () => string[],
  isCorrection = false,
): Promise<void> {
  const stopping = cluster
    .upNodes()
    .filter(({ host }) => isCorrection || release === 'new' || host.parts.settings.kinds['list']?.versions?.max === 1);
  for (const { id } of stopping) {
    cluster.releases.installed.set(id, release);
    cluster.restart(id, 0);
  }
  const running = (): string[] => stopping.flatMap(({ id, isAlive }) => (isAlive() ? `host ${id} is stopping` : []));
  await settle(cluster, 'a deployment ends', () => [...running(), ...unfinished()]);
}

async function upgrade(cluster: HostCluster): Promise<void> {
  const { client } = cluster.hosts.connect(cluster.ids);
  try {
    await whenNotBusy(cluster, () => client.upgrade());
  } catch (error) {
    if (!cluster.releases.hasFaultyMigration || Object(error).code !== 'MIGRATION_FAILED') {
      throw error;
    }
  }
}

/** Retries a call after `BUSY`. Some seeds set `maxPendingReads` to 3, which the reads of hosts and watchers exceed. */
export async function whenNotBusy<T>(
  { network, unitMs, exemptions }: Pick<HostCluster, 'network' | 'unitMs' | 'exemptions'>,
  call: () => Promise<T>,
): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await call();
    } catch (error) {
      if (!(error instanceof BusyError && error.limit === 'maxPendingReads') || attempt === LIMIT_TIMEOUTS) {
        throw error;
      }
    }
    exemptions.count('final call retried after BUSY');
    await new Promise<void>((resolve) => network.timeline.after(unitMs, resolve));
  }
}

/** Waits until there are no problems. */
export async function settle(
  { network, unitMs }: HostCluster,
  property: string,
  problems: () => string[],
): Promise<void> {
  for (let waitedMs = 0; problems().length > 0; waitedMs += unitMs / 8) {
    if (waitedMs > LIMIT_TIMEOUTS * unitMs) {
      throw new LivenessFailure(property, problems().join('; '));
    }
    await new Promise<void>((resolve) => network.timeline.after(unitMs / 8, resolve));
  }
}

/** Every group must have all its replicas, on hosts that are not being drained. */
function misplaced(cluster: HostCluster): string[] {
  return cluster.upNodes().flatMap(({ id, host }) => {
    const { state } = host.parts.catalogue;
    return [...state.groups.values()].flatMap(({ id: group, replicas }) => {
      const placed = replicas.filter(
        (replica) => !isLost(state, replica) && !state.hosts.get(replica.host)?.isDraining,
      );
      const isSettled = !state.moves.has(group) && placed.length === replicas.length;
      return isSettled && placed.length === cluster.replicationFactor
        ? []
        : `host ${id} lists group ${group} on ${replicas.map((replica) => replica.host).join(', ')}`;
    });
  });
}

function unfinishedWork({ id, host }: UpHost): string[] {
  const { node, log, replicas, catalogue } = host.parts;
  const problems = catalogue.isRegistered ? [] : ['has not registered'];
  if (replicas.closing.aborted) {
    problems.push('is shutting down');
  }
  const { clock, config } = node.raft.runtime.env;
  if ([...replicas.failures.values()].some(({ atMs }) => clock.nowMs() < atMs + config.electionTimeoutMaxMs)) {
    problems.push('waits before it starts a failed replica again');
  }
  if (!replicas.shared.diskSpace.hasSpace || [...catalogue.state.hosts.values()].some(({ hasSpace }) => !hasSpace)) {
    problems.push('has not noticed that all disks have space');
  }
  problems.push(...[...catalogue.state.deleting].map((group) => `is deleting group ${group}`));
  for (const group of new Set([...log.groups(), ...replicas.starting])) {
    const record = catalogue.state.groups.get(group);
    if (record === undefined || catalogue.ownReplica(record) === undefined) {
      problems.push(`has not erased group ${group}`);
    } else if (replicas.isActive(group)) {
      problems.push(`has group ${group} awake`);
    } else if (log.summary(group)?.wakeAtMs !== null) {
      problems.push(`has a wake time for group ${group}`);
    }
  }
  return problems.map((problem) => `host ${id} ${problem}`);
}

function unrepaired({ id, host }: UpHost): string[] {
  const { log, repair } = host.parts;
  const marked = [...log.groups()].filter((group) => log.isSuspect(group) || log.summary(group)?.hasLossMark);
  return [
    ...repair.unrepaired().map((group) => `host ${id} has not repaired group ${group}`),
    ...marked.map((group) => `host ${id} may have lost entries of group ${group}`),
    ...(log.mayHaveLostWrites ? [`host ${id} has not cleared its loss mark`] : []),
  ];
}

/** No call has woken these groups since the faults ended, so only their stored wake times can have done so. */
async function checkAlarms(cluster: HostCluster): Promise<void> {
  for (const key of ALARM_KEYS) {
    const up = cluster.upNodes().find(({ host: { parts } }) => {
      const record = parts.catalogue.find({ kind: 'alarm', key });
      return record !== undefined && parts.catalogue.ownReplica(record) !== undefined;
    });
    const openCount = await up?.host.group('alarm', key).read(({ armed, open }) => armed.size + open.size);
    if (openCount !== undefined && openCount > 0) {
      throw new LivenessFailure('timers fire and effects complete', `group ${key} hibernates with ${openCount} left`);
    }
  }
}

async function checkWrite(cluster: HostCluster, calls: GroupCalls, key: string, position: number): Promise<void> {
  for (let attempt = 0; attempt < WRITE_ATTEMPTS; attempt += 1) {
    const hosts = cluster.upNodes();
    const caller = hosts[position % hosts.length];
    if (caller !== undefined && (await calls.append(caller, key))) {
      return;
    }
  }
  throw new LivenessFailure('groups take writes', `the writes to group ${key} failed`);
}

/** Logs that end with the same entry are equal, and the state machines have checked the states after each entry. */
function differences(cluster: HostCluster): string[] {
  const groups = cluster.upNodes()[0]?.host.parts.catalogue.state.groups.values() ?? [];
  return [...groups].flatMap(({ id, replicas }) => {
    const ends = replicas.map(({ host }) => {
      const last = cluster.hosts.host(host).parts.log.summary(id)?.lastLogId;
      return last === undefined ? 'nothing' : `${last.term}:${last.index}`;
    });
    return new Set(ends).size > 1 ? `the logs of group ${id} end at ${ends.join(', ')}` : [];
  });
}
