/**
 * Runs one seed of the workload `group-rollouts`: an operator rolls a release out to five hosts, and relies only on `drain`.
 * Several drains run at once, a host may be down, and no step waits for readiness.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { memoryKind } from '../../../packages/groups/src/index.ts';
import { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type SimOptions, type SimResult, scriptedResult, type Verdict } from '../run/sim-options.ts';
import { ScriptedFaults } from '../schedule/scripted-faults.ts';
import { Tally } from '../tally.ts';
import { Trace } from '../trace.ts';

const HOST_COUNT = 5;
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];
const CONFIG = { electionTimeoutMinMs: 120, electionTimeoutMaxMs: 240, heartbeatIntervalMs: 40, rpcTimeoutMs: 240 };
const DRAIN_LIMIT = { timeoutMs: 1500 };

/** Hosts crash only in the first half of the steps, so the second half suffices for a rollout. */
const STEPS_MAX = 4 * HOST_COUNT;

const SITUATIONS = ['drain granted', 'drain timed out', 'bad release stopped', 'rollout completed'] as const;

/** A release with `onWrongWrite` is a bad one. */
function release(onWrongWrite?: () => void) {
  const counter = memoryKind({
    initialState: () => ({ sum: 0 }),
    apply: (state, by: number) => {
      onWrongWrite?.();
      state.sum += onWrongWrite === undefined ? by : 2 * by;
    },
  });
  return { kinds: { counter } };
}

type Hosts = TestHosts<ReturnType<typeof release>['kinds']>;

export async function runRolloutSeed(options: SimOptions): Promise<SimResult> {
  const random = new SeededRandom(`rollout-seed-${options.seed}`);
  const settings = { seed: options.seed, hostCount: HOST_COUNT, hibernateAfterMs: random.pick([5, 300, 3000, 3000]) };
  const hosts = await TestHosts.start({ ...release(), ...settings, config: CONFIG });
  const trace = new Trace(() => hosts.nowMs, options.trace ?? null);
  const faults = new ScriptedFaults(options.schedule, () => hosts.nowMs);
  const rollout = new Rollout(hosts, random, trace, faults);
  const failure = await rollout.run();
  const { writeCount: ok, startCount: starts, situations } = rollout;
  const counts = { ok, failed: 0, unknown: 0, committed: ok, starts, terms: 0, memberships: 1 };
  const run = { atMs: hosts.nowMs, hash: trace.hash, nodes: HOST_COUNT, counts, situations: situations.counts };
  return scriptedResult(options, failure, { ...run, schedule: faults.items });
}

class Rollout {
  readonly situations = new Tally(SITUATIONS);
  writeCount = 0;
  startCount = HOST_COUNT;
  readonly #hosts: Hosts;
  readonly #random: SeededRandom;
  readonly #trace: Trace;
  readonly #faults: ScriptedFaults;
  readonly #isBad: boolean;
  /** Low for a bad release, because a fault stops its rollout before any comparison does. */
  readonly #faultRate: number;
  /** The hosts that run the previous release. */
  readonly #old: Set<NodeId>;
  #hasWrongWrite = false;

  constructor(hosts: Hosts, random: SeededRandom, trace: Trace, faults: ScriptedFaults) {
    this.#hosts = hosts;
    this.#random = random;
    this.#trace = trace;
    this.#faults = faults;
    this.#isBad = faults.occurs('bad release', random.chance(0.5));
    this.#faultRate = this.#isBad ? 0.05 : 0.3;
    this.#old = new Set(hosts.ids);
  }

  async run(): Promise<Verdict | null> {
    await this.#write(KEYS);
    for (let step = 0; step < STEPS_MAX; step += 1) {
      const mustStop = this.#hasWrongWrite;
      const oldCount = this.#old.size;
      const failure = await this.#step(
        this.#faults.occurs('crash', step < STEPS_MAX / 2 && this.#random.chance(this.#faultRate)),
      );
      if (failure !== null) {
        return failure;
      }
      if (mustStop || this.#old.size === 0) {
        this.situations.count('bad release stopped', mustStop && this.#old.size === oldCount);
        this.situations.count('rollout completed', !mustStop);
        return null;
      }
      await this.#write(this.#random.subset(KEYS, 0.5));
    }
    return { outcome: 'liveness', property: 'a rollout ends', message: `hosts ${[...this.#old]} were never drained` };
  }

  async #step(hasCrash: boolean): Promise<Verdict | null> {
    const [hosts, random, mustStop] = [this.#hosts, this.#random, this.#hasWrongWrite];
    // A host that is down cannot show that its state differs.
    const down = hasCrash ? [random.pick(this.#isBad ? [...this.#old] : hosts.ids)] : [];
    for (const id of down) {
      hosts.crash(id);
      await hosts.advance(random.pick([0, 100, 1000]));
    }
    const candidates = [...this.#old].filter((id) => !down.includes(id));
    const others = this.#isBad ? [] : random.subset(candidates, 0.4);
    const asked = candidates.length === 0 ? [] : [...new Set([random.pick(candidates), ...others])];
    const granted = (await hosts.run(Promise.all(asked.map((id) => this.#drain(id))))).flat();
    const message = `hosts [${granted}] of [${asked}] may stop, while hosts [${down}] are down`;
    this.#trace.line(null, message);
    const absent = [...down, ...granted];
    const records = granted.flatMap((id) => [...hosts.host(id).parts.catalogue.state.groups.values()]);
    if (records.some(({ replicas }) => replicas.filter(({ host }) => !absent.includes(host)).length < 2)) {
      return { outcome: 'safety', property: 'a granted stop costs no group its quorum', message };
    }
    if (mustStop && granted.length > 0) {
      return { outcome: 'safety', property: 'a bad release stops at the first host', message };
    }
    for (const id of granted) {
      this.#old.delete(id);
      const isKilled = this.#faults.occurs('kill', !random.chance(1 - this.#faultRate));
      await (isKilled ? hosts.crash(id, false) : hosts.stop(id));
    }
    await hosts.run(Promise.all(absent.map((id) => this.#start(id))));
    return null;
  }

  /** Resolves with the host if it may stop. */
  async #drain(id: NodeId): Promise<NodeId[]> {
    try {
      await this.#hosts.host(id).node.drain(DRAIN_LIMIT);
      this.situations.count('drain granted');
      return [id];
    } catch (error) {
      if (!ConsensusError.is(error)) {
        throw error;
      }
      if (error.code === 'TIMEOUT') {
        this.situations.count('drain timed out');
      }
      this.#trace.line(id, error.message);
      return [];
    }
  }

  async #start(id: NodeId): Promise<void> {
    const onWrongWrite = (): void => {
      this.#hasWrongWrite = true;
    };
    this.startCount += 1;
    await this.#hosts.launch(
      id,
      release(this.#isBad && !this.#old.has(id) ? onWrongWrite : undefined),
      this.#hosts.ids,
    );
  }

  /** A write may fail, because its leader has just been killed. */
  async #write(keys: readonly string[]): Promise<void> {
    const hosts = this.#hosts;
    const writes = keys.map((key) => this.#random.pick(hosts.running).group('counter', key).propose(1));
    this.writeCount += (await hosts.run(Promise.allSettled(writes))).filter(
      ({ status }) => status === 'fulfilled',
    ).length;
    await hosts.advance(this.#random.pick([0, 50, 500]));
  }
}
