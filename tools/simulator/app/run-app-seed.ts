/**
 * Runs one seed of the workload `app`: timers and effects under crashes, partitions, handovers and snapshots. It has its
 * own cluster and faults, so that it does not change the runs of the key-value workload.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { withTuning } from '../../../packages/consensus/src/base/tuning.ts';
import { startTestCluster, type TestCluster } from '../../../packages/testing/src/cluster/test-cluster.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import {
  DEFAULT_DURATION_MS,
  type SimOptions,
  type SimResult,
  scriptedResult,
  type Verdict,
} from '../run/sim-options.ts';
import { ScriptedFaults } from '../schedule/scripted-faults.ts';
import { drawSettings, type SimSettings } from '../settings.ts';
import { Tally } from '../tally.ts';
import { Trace } from '../trace.ts';
import { APP_SITUATIONS, type Model, type WorkloadCalls, workload } from './app-workload.ts';
import { FAILURE_SITUATIONS, FailingWork } from './failing-work.ts';
import { ignorePlannedFailure, transferOf } from './ledger.ts';
import { OVERFLOW_SITUATIONS, runOverflow } from './overflows.ts';
import { CLOCK_SITUATIONS, QUIET_MS, WrongClock } from './wrong-clock.ts';

const FAULTS = ['crash', 'crash', 'partition', 'transfer', 'shutdown'] as const;
const KEYS = Array.from({ length: 12 }, (_, number) => `timer-${number}`);

/** The mean time between two calls. */
const CALL_MS = 25;

/** The fraction of the runs with three or more nodes in which one wall clock is wrong. */
const WRONG_CLOCK_SHARE = 0.6;

/** How long all nodes are down in an outage. */
const OUTAGE_MS = 600_000;

/** The upgrade to cluster version 8 comes before this index. */
const UPGRADE_INDEX_MAX = 300;

export async function runAppSeed(options: SimOptions): Promise<SimResult> {
  return await new AppRun(options).run();
}

class AppRun {
  readonly #options: SimOptions;
  readonly #random: SeededRandom;
  readonly #settings: SimSettings;
  readonly #unitMs: number;
  readonly #trace: Trace;
  readonly #faults: ScriptedFaults;
  readonly #counts = { ok: 0, failed: 0, unknown: 0, committed: 0, starts: 0, terms: 0, memberships: 1 };
  readonly #situations = new Tally([
    ...APP_SITUATIONS,
    ...FAILURE_SITUATIONS,
    ...CLOCK_SITUATIONS,
    ...OVERFLOW_SITUATIONS,
  ]);
  readonly #failing: FailingWork;
  readonly #retryRandom: SeededRandom;
  #wrongClock: WrongClock | null = null;
  /** The total duration of the outages, which is added to the wall clocks instead of being simulated. */
  #skippedMs = 0;
  /** The virtual time that was spent under load or in quiet periods. */
  #nowMs = 0;
  #verdict: Verdict | null = null;

  constructor(options: SimOptions) {
    this.#options = options;
    this.#random = new SeededRandom(`app-seed-${options.seed}`);
    const drawnNodes = this.#random.pick([1, 3, 3, 3, 5]);
    this.#settings = drawSettings(this.#random.fork('settings'), options.nodes ?? drawnNodes);
    this.#unitMs = this.#settings.config.electionTimeoutMaxMs ?? 0;
    this.#faults = new ScriptedFaults(options.schedule, () => this.#nowMs);
    this.#trace = new Trace(() => this.#nowMs, options.trace ?? null);
    this.#retryRandom = new SeededRandom(`app-retries-${options.seed}`);
    this.#failing = new FailingWork(this.#retryRandom.below(UPGRADE_INDEX_MAX), this.#situations, (property, message) =>
      this.#end({ outcome: 'safety', property, message }),
    );
  }

  async run(): Promise<SimResult> {
    const { seed, durationMs = DEFAULT_DURATION_MS } = this.#options;
    const situations = this.#situations;
    const trueMs = (): number => cluster.wallMs + this.#skippedMs;
    const onViolation = (property: string, message: string): void =>
      this.#end({ outcome: 'safety', property, message });
    const app = workload({
      situations,
      random: this.#random.fork('effects'),
      failing: this.#failing,
      effectMaxMs: 40,
      trueMs,
      onViolation,
    });
    const cluster: Cluster = await startTestCluster({
      app,
      seed,
      nodes: this.#settings.nodes,
      config: withTuning(this.#settings.config),
    });
    const random = this.#random.fork('clock');
    if (cluster.ids.length >= 3 && random.chance(WRONG_CLOCK_SHARE)) {
      const setError = (id: number, errorMs: number): void => cluster.setClockOffset(id, this.#skippedMs + errorMs);
      this.#wrongClock = new WrongClock({
        ids: cluster.ids,
        random,
        trace: this.#trace,
        situations,
        trueMs,
        setError,
        onViolation,
      });
      if (this.#faults.occurs('wrong clock', true)) {
        this.#wrongClock.setWrong();
      }
    }
    try {
      while (this.#nowMs < durationMs && this.#verdict === null) {
        await this.#load(cluster, this.#random.between(0.2, 1.5) * this.#unitMs);
        await (this.#wrongClock && this.#clockFault(cluster, this.#wrongClock));
        await this.#fault(cluster);
      }
      await this.#finish(cluster);
      await this.#overflow();
    } catch (error) {
      this.#end({ outcome: 'liveness', property: 'timers fire and effects complete', message: String(error) });
    }
    const run = { atMs: this.#nowMs, hash: this.#trace.hash, nodes: this.#settings.nodes, counts: this.#counts };
    return scriptedResult(this.#options, this.#verdict, {
      ...run,
      schedule: this.#faults.items,
      situations: situations.counts,
    });
  }

  #overflow(): Promise<void> {
    return runOverflow({
      seed: this.#options.seed,
      nodes: this.#settings.nodes,
      config: withTuning(this.#settings.config),
      random: this.#random.fork('overflow'),
      trace: this.#trace,
      situations: this.#situations,
      onViolation: (property, message) => this.#end({ outcome: 'safety', property, message }),
    });
  }

  /** Sets, replaces and cancels timers, and makes transfers, through random nodes, except the one that is `down`. */
  async #load(cluster: Cluster, forMs: number, down: number | null = null): Promise<void> {
    const random = this.#random;
    const ids = cluster.ids.filter((id) => id !== down);
    for (const endMs = this.#nowMs + forMs; this.#nowMs < endMs && this.#verdict === null;) {
      const key = random.pick(KEYS);
      const alarm = {
        key,
        afterMs: random.pick([0, 5, 50, 300, 3000]),
        everyMs: random.chance(0.3) ? 60 : undefined,
      };
      if (ids.length > 0) {
        const { commands } = cluster.node(random.pick(ids));
        this.#watch(random.chance(0.15) ? commands.clear(key) : commands.set(alarm));
        if (random.chance(0.25)) {
          this.#watch(commands.transfer(transferOf(Math.floor(random.between(0, 1e6)))).catch(ignorePlannedFailure));
        }
        if (this.#retryRandom.chance(0.1)) {
          this.#retryLetters(cluster.node(this.#retryRandom.pick(ids)));
        }
        if (this.#wrongClock !== null && random.chance(0.2)) {
          const order = this.#wrongClock.drawOrder();
          this.#watch(commands.pay(order, { idempotencyKey: order.key }));
        }
      }
      const pauseMs = random.between(0, 2 * CALL_MS);
      await cluster.advance(pauseMs);
      this.#nowMs += pauseMs;
    }
    for (const id of ids) {
      this.#wrongClock?.checkSplit(cluster.node(id).raft.runtime.group.core.clockSplit);
    }
  }

  /** Retries each dead letter twice at once, as two operators might. */
  #retryLetters({ deadLetters }: WorkloadCalls): void {
    const retryAll = (letters: readonly { readonly key: string }[]): Promise<unknown> =>
      Promise.all([...letters, ...letters].map(({ key }) => deadLetters.retry(key)));
    this.#watch(deadLetters.list().then(retryAll));
  }

  async #clockFault(cluster: Cluster, clock: WrongClock): Promise<void> {
    const drawn = this.#random.weighted({ none: 3, change: 3, quiet: 2, outage: 2 });
    const fault = this.#faults.at('clock fault', drawn === 'none' ? null : drawn) ?? 'none';
    this.#trace.line(null, `clock fault: ${fault}`);
    if (fault === 'change') {
      clock.change();
    } else if (fault === 'outage') {
      await this.#outage(cluster, clock);
    } else if (fault === 'quiet') {
      await this.#finish(cluster);
      await cluster.advance(QUIET_MS);
      this.#nowMs += QUIET_MS;
      this.#situations.count('quiet for longer than keys are retained');
    }
  }

  /** Stops all nodes, so that the cluster clock is lost. One of them returns later than the others. */
  async #outage(cluster: Cluster, clock: WrongClock): Promise<void> {
    const late = this.#random.pick(cluster.ids);
    this.#checkRunning(cluster);
    this.#skippedMs += OUTAGE_MS;
    for (const id of cluster.ids) {
      cluster.crash(id);
      cluster.setClockOffset(id, this.#skippedMs + (id === clock.id ? clock.errorMs : 0));
    }
    await Promise.all(cluster.ids.filter((id) => id !== late).map((id) => cluster.restart(id)));
    await this.#load(cluster, 2 * this.#unitMs, late);
    if (this.#random.chance(0.3)) {
      clock.change();
      await this.#load(cluster, this.#unitMs, late);
    }
    await cluster.restart(late);
    this.#counts.starts += cluster.ids.length;
  }

  async #fault(cluster: Cluster): Promise<void> {
    const random = this.#random;
    const drawn = this.#faults.at('fault', {
      target: random.chance(0.75) ? ('leader' as const) : random.pick(cluster.ids),
      name: random.pick(FAULTS),
      forMs: random.between(0.1, 2) * this.#unitMs,
    });
    if (drawn === null) {
      return;
    }
    const { target, name: fault, forMs } = drawn;
    const node = target === 'leader' ? await cluster.leader() : cluster.node(target);
    const id = node.nodeId;
    this.#trace.note(FAULTS.indexOf(fault), id, node.metrics().lastLogIndex);
    this.#trace.line(id, `${fault} for ${Math.round(forMs)} ms`);
    this.#checkRunning(cluster);
    if (fault === 'transfer') {
      this.#watch(node.transferLeadership());
    } else if (fault === 'partition') {
      cluster.partition([id]);
      await this.#load(cluster, forMs);
      cluster.heal();
    } else {
      await (fault === 'shutdown' ? cluster.run(node.shutdown()) : null);
      cluster.crash(id);
      await this.#load(cluster, forMs, id);
      await cluster.restart(id);
      this.#counts.starts += 1;
    }
  }

  /** Cancels the recurring timers. All others must fire, and all effects must complete, if need be by a retry. */
  async #finish(cluster: Cluster): Promise<void> {
    const isDone = ({ armed, open }: Model): boolean =>
      [...open.keys(), ...armed.values().map(({ token }) => token)].every((token) => this.#failing.isDropped(token));
    for (let round = 0; round < 100 && this.#verdict === null; round += 1) {
      const leader = await cluster.leader();
      const model = cluster.state(leader.nodeId);
      if (isDone(model) && isDone(await cluster.agreedState())) {
        const { currentTerm, committed } = leader.metrics();
        Object.assign(this.#counts, { terms: currentTerm, committed: committed.index });
        this.#trace.note(FAULTS.length, leader.nodeId, model.firings);
        this.#checkRunning(cluster);
        return;
      }
      for (const [key] of [...model.armed].filter(([, { everyMs }]) => everyMs !== undefined)) {
        this.#watch(leader.commands.clear(key));
      }
      this.#retryLetters(leader);
      await cluster.advance(this.#unitMs);
    }
    const { armed, open } = cluster.state((await cluster.leader()).nodeId);
    throw new Error(`${armed.size} timers did not fire, and ${open.size} effects did not complete`);
  }

  #checkRunning(cluster: Cluster): void {
    for (const { aborted, reason } of cluster.ids.map((id) => cluster.node(id).signal)) {
      if (aborted) {
        this.#end({ outcome: 'crash', property: 'no crash', message: String(reason) });
      }
    }
  }

  #watch(call: Promise<unknown>): void {
    call.then(
      () => {
        this.#counts.ok += 1;
      },
      (error: unknown) => {
        if (!ConsensusError.is(error) || error.retry === 'never') {
          this.#end({ outcome: 'crash', property: 'no crash', message: `a call failed: ${String(error)}` });
        } else {
          this.#counts[error.retry === 'unsafe' ? 'unknown' : 'failed'] += 1;
        }
      },
    );
  }

  #end(verdict: Verdict): void {
    this.#verdict ??= verdict;
    this.#trace.line(null, `END ${verdict.outcome} ${verdict.message}`);
  }
}

type Cluster = TestCluster<Model, unknown, unknown, WorkloadCalls>;
