/**
 * Runs one seed of the workload `group-drains`: an operator drains and restarts hosts, while callers, timers and effects keep
 * the groups busy. Other hosts may be down, be low on disk space or have lagging replicas. A drain must be neither
 * too strict nor too lenient. Finally, a leader's replica is moved to another host, which must repeat no effect.
 */

import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { withhold } from '../../../packages/groups/test/support/lag.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { SimOptions, SimResult, Verdict } from '../run/sim-options.ts';
import { Tally } from '../tally.ts';
import { Bank, MIN_FREE_BYTES, SETTLE_MS } from './bank.ts';

const DRAIN_COUNT = 2;

/** A safe stop must be granted within ten election timeouts. */
const DRAIN_LIMIT = { timeoutMs: 2400 };

const MOVE_LIMIT = { timeoutMs: 30_000 };

/** A round trip is not much shorter than the interval of the timers, so the replicas never come to rest by themselves. */
const HARDWARE = { latencyMaxMs: 12, syncMaxMs: 8 };
const ORDER = { count: 1_000_000, afterMs: 0, everyMs: 40 };

/** Without these, a replica gets no entries and cannot lead, but still votes and answers heartbeats. */
const WITHHELD = ['append-request', 'snapshot', 'append-response', 'heartbeat-response', 'pre-vote-response'];

const SITUATIONS = [
  'drain granted',
  'drain refused',
  'host with a low disk stopped',
  'stop beside a fault',
  'drain refused for lag',
  'stop despite lag',
  'leader moved during an effect',
] as const;

/** The hosts that have a fault during one drain. */
interface Faults {
  readonly low: readonly NodeId[];
  readonly down: readonly NodeId[];
  readonly lagging: readonly NodeId[];
}

export async function runDrainSeed(options: SimOptions): Promise<SimResult> {
  const random = new SeededRandom(`drain-seed-${options.seed}`);
  const hostCount = random.pick([3, 4, 5]);
  // The comparison of states waits for every replica, and so would hide whether a drain checks for lag.
  const hasLag = options.seed % 2 === 0;
  const bank = await Bank.start(options, {
    walletCount: 2,
    hostCount,
    replicationFactor: random.pick([3, 3, hostCount]),
    effectMs: random.pick([0, 100]),
    hasChecksums: !hasLag,
    hardware: HARDWARE,
  });
  const run = new DrainRun(bank, random);
  return bank.resultOf(await run.run(hasLag), run.situations.counts);
}

class DrainRun {
  readonly situations = new Tally(SITUATIONS);
  readonly #bank: Bank;
  readonly #random: SeededRandom;

  constructor(bank: Bank, random: SeededRandom) {
    this.#bank = bank;
    this.#random = random;
  }

  async run(hasLag: boolean): Promise<Verdict | null> {
    const [bank, random, callers] = [this.#bank, this.#random, new AbortController()];
    const { hosts, keys } = bank;
    await bank.open(ORDER);
    bank.keepWriting(50, callers.signal);
    for (let count = 0; count < DRAIN_COUNT; count += 1) {
      const id = random.pick(hosts.ids);
      const others = hosts.ids.filter((other) => other !== id);
      const hostsWith = (fault: string, drawn: NodeId[]): NodeId[] =>
        bank.faults.at(fault, drawn.length > 0 ? drawn : null) ?? [];
      const low = hostsWith('low disks', random.shuffle(hosts.ids).slice(0, random.pick([0, 1, 1, 2])));
      // A given schedule may name the host that is drained.
      const down = hostsWith('down', random.chance(0.2) ? [random.pick(others)] : []).filter((each) => each !== id);
      const lagging = hostsWith('lag', hasLag ? [random.pick(hosts.ids)] : []);
      const [catchUp] = lagging.map((each) => withhold(hosts.host(each), WITHHELD));
      await this.#impose({ low, down });
      const failure = await this.#drain(id, { low, down, lagging });
      catchUp?.();
      if (failure !== null) {
        return failure;
      }
      await hosts.run(bank.startHosts(hosts.ids.filter((each) => hosts.machine(each).running === null)));
      await hosts.until(() => hosts.running.every(({ node }) => node.health().ready), 'all hosts to be ready');
    }
    await this.#impose({ low: [], down: [] });
    const moveFailure = await this.#moveLeader();
    if (moveFailure !== null) {
      return moveFailure;
    }
    callers.abort();
    await hosts.run(Promise.all(keys.map((key) => hosts.host(1).group('wallet', key).commands.cancelOrder())));
    return await bank.audit();
  }

  async #impose({ low, down }: Omit<Faults, 'lagging'>): Promise<void> {
    const { hosts } = this.#bank;
    for (const id of hosts.ids) {
      // Below half of the minimum, a single host would stop the writes of its groups.
      const value = low.includes(id) ? 0.8 * MIN_FREE_BYTES : Number.POSITIVE_INFINITY;
      Object.defineProperty(hosts.machine(id).catalogueDisk.conditions, 'freeBytes', { value, configurable: true });
    }
    for (const id of down) {
      hosts.crash(id, false);
    }
    await hosts.advance(SETTLE_MS);
  }

  /** Empties the host of a leader that is running an effect, if another host can take the replica. */
  async #moveLeader(): Promise<Verdict | null> {
    const { hosts, attempts } = this.#bank;
    const busyLeader = () =>
      hosts.running
        .flatMap(({ parts }) => [...parts.replicas.awake.values()])
        .find(({ handle }) => handle.isLeader && handle.isRunningEffect);
    await hosts.until(() => busyLeader() !== undefined, 'an effect');
    const handle = busyLeader()?.handle;
    if (handle === undefined || handle.status.membership.membership.nodes.size === hosts.ids.length) {
      return null;
    }
    const attemptsBefore = attempts.length;
    const draining = hosts.host(1).drain(handle.env.nodeId, MOVE_LIMIT);
    await hosts.until(() => handle.isHandingOver || !handle.isLeader, 'the move of the leader');
    this.situations.count('leader moved during an effect', handle.isHandingOver && handle.isRunningEffect);
    await hosts.run(draining);
    await hosts.advance(SETTLE_MS);
    const repeated = attempts.slice(attemptsBefore).filter((key, at, all) => all.indexOf(key) !== at);
    const message = `the effects [${repeated}] ran again while host ${handle.env.nodeId} was emptied`;
    return repeated.length > 0 ? { outcome: 'safety', property: 'a move repeats no effect', message } : null;
  }

  /** Stops the host if its drain is granted. */
  async #drain(id: NodeId, faults: Faults): Promise<Verdict | null> {
    const { hosts, keys } = this.#bank;
    const subject = `host ${id}, with low disks on [${faults.low}], lag on [${faults.lagging}] and [${faults.down}] down`;
    const [writable, isSafe] = [await this.#writableOf(keys, faults), this.#isSafe(id, faults)];
    const refusal = await hosts.run(
      hosts
        .host(id)
        .node.drain(DRAIN_LIMIT)
        .then(() => null, String),
    );
    this.#bank.log(`DRAIN ${subject}: ${refusal ?? 'granted'}`);
    this.situations.count(refusal === null ? 'drain granted' : 'drain refused');
    this.situations.count('drain refused for lag', refusal?.includes('catching up') === true);
    if (refusal !== null) {
      return isSafe
        ? { outcome: 'liveness', property: 'a safe stop is granted', message: `${subject}: ${refusal}` }
        : null;
    }
    this.situations.count('stop despite lag', faults.lagging.length > 0);
    this.situations.count('host with a low disk stopped', faults.low.includes(id));
    this.situations.count(
      'stop beside a fault',
      [...faults.low, ...faults.down].some((other) => other !== id),
    );
    await (this.#bank.faults.occurs('kill', !this.#random.chance(0.5)) ? hosts.crash(id, false) : hosts.stop(id));
    await hosts.advance(SETTLE_MS);
    const remaining = await this.#writableOf(writable, faults);
    const message = `of [${writable}], only [${remaining}] take writes after the stop of ${subject}`;
    return remaining.length < writable.length
      ? { outcome: 'safety', property: 'a granted stop ends no writes', message }
      : null;
  }

  /** Does not write through a lagging host: it cannot apply a write, so its call can fail although the group commits it. */
  async #writableOf(keys: readonly string[], { lagging }: Faults): Promise<string[]> {
    const { hosts } = this.#bank;
    const callers = hosts.running.filter(({ node }) => !lagging.includes(node.nodeId));
    const results = await hosts.run(
      Promise.all(keys.map((key) => callers.length > 0 && this.#bank.write(key, callers))),
    );
    return keys.filter((_, index) => results[index]);
  }

  /** True if the catalogue and each group keep a majority that is up, has caught up and, unless the host lacks it too, has disk space. */
  #isSafe(id: NodeId, { low, down, lagging }: Faults): boolean {
    const { node, catalogue } = this.#bank.hosts.host(id).parts;
    const groups = [...catalogue.state.groups.values()].map(({ replicas }) => replicas.map(({ host }) => host));
    const absent = [id, ...down, ...(low.includes(id) ? [] : low)];
    const keepsMajority = (voters: readonly NodeId[], missing: readonly NodeId[]): boolean =>
      !voters.includes(id) || 2 * voters.filter((voter) => !missing.includes(voter)).length > voters.length;
    return (
      node.raft.runtime.status.membership.membership.configs.every((voters) => keepsMajority(voters, absent)) &&
      groups.every((voters) => keepsMajority(voters, [...absent, ...lagging]))
    );
  }
}
