/**
 * The simulator's workload `coordination`. Nodes crash, pause, are partitioned and have drifting clocks while clients
 * use every feature. At the end all faults are healed, and the cluster must make progress again.
 */

import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import { ExpectedChanges } from '../../../packages/coordination/test/support/expected-changes.ts';
import { randomKeys } from '../../../packages/coordination/test/support/random-requests.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf, VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { Timeline } from '../../../packages/testing/src/simulated/time/timeline.ts';
import { Random } from '../../../test/support/random.ts';
import {
  DEFAULT_DURATION_MS,
  type SimOptions,
  type SimResult,
  scriptedResult,
  type Verdict,
} from '../run/sim-options.ts';
import { ScriptedFaults } from '../schedule/scripted-faults.ts';
import { Tally } from '../tally.ts';
import { Trace } from '../trace.ts';
import { lease, lock, permit, read, request, swap, watch } from './clients.ts';
import { Holders } from './holders.ts';
import { type Incarnation, MEMBER_SITUATIONS, Member } from './member.ts';
import { Oracle } from './oracle.ts';

const FAULTS = ['crash', 'partition', 'stall', 'clock rate', 'clock jump', 'no fault'] as const;
const WATCHES_PER_MEMBER = 3;
const FAULT_INTERVAL_MS = 500;
const HOUR_MS = 3_600_000;
/** Draws the duration of a fault, the new rate of a clock, or the size of its jump. */
const AMOUNTS = {
  crash: () => 0,
  partition: (random: Random) => random.below(6000),
  stall: (random: Random) => random.below(5000),
  'clock rate': (random: Random) => 0.97 + random.below(7) / 100,
  'clock jump': (random: Random) => random.below(3) * HOUR_MS - HOUR_MS,
};
/** Enough time for elections, for the leases of crashed holders to expire, and for slow readers. */
const RECOVERY_MS = 60_000;

export class CoordinationRun {
  readonly #options: SimOptions;
  readonly #trace: Trace;
  readonly #faults: ScriptedFaults;
  readonly #oracle = new Oracle();
  readonly #holders = new Holders();
  readonly #situations = new Tally(MEMBER_SITUATIONS);
  readonly #random: Random;
  readonly #timeline = new Timeline();
  readonly #network: VirtualNetwork;
  readonly #members: readonly Member[];
  /** The expectations outlive the processes that read the watches. */
  readonly #watches: ReadonlyMap<number, readonly ExpectedChanges[]>;
  #failure: Verdict | null = null;
  #crashes = 0;

  constructor(options: SimOptions) {
    const { seed, nodes = 3, trace = null } = options;
    const ids = Array.from({ length: nodes }, (_, position) => position + 1);
    this.#options = options;
    this.#faults = new ScriptedFaults(options.schedule, () => this.#timeline.nowMs);
    this.#trace = new Trace(() => this.#timeline.nowMs, trace);
    this.#random = new Random(seed);
    const random = new SeededRandom(`coordination-${seed}`);
    this.#network = new VirtualNetwork({
      timeline: this.#timeline,
      random: random.fork('network'),
      latencyMaxMs: 5,
      detectionMaxMs: 100,
      goneHintRate: random.fork('hints').pick([0, 1]),
    });
    this.#watches = new Map(ids.map((id) => [id, Array.from({ length: WATCHES_PER_MEMBER }, () => this.#newWatch())]));
    this.#members = ids.map((id) => {
      return new Member(id, {
        network: this.#network,
        random: random.fork(id),
        situations: this.#situations,
        peers: ids.map((each) => addressOf(each)),
        onApplied: (index, request, response) => {
          this.#trace.note(0, id, index);
          this.#situations.count('checkpoint of a lease applied', request.type === 'checkpoint');
          this.#trace.line(id, `applies ${index}: ${request.type}`);
          this.#guard(() => this.#oracle.applied(index, request, response) && this.#holders.check(this.#oracle.store));
        },
        onUp: (incarnation) => this.#use(incarnation),
        onFailed: (error) => this.#fail(error),
      });
    });
  }

  async run(): Promise<SimResult> {
    const { durationMs = DEFAULT_DURATION_MS } = this.#options;
    await this.#script(durationMs).catch((error: unknown) => this.#fail(error, 'liveness'));
    const nodes = this.#members.length;
    return scriptedResult(this.#options, this.#failure, {
      atMs: this.#timeline.nowMs,
      hash: this.#trace.hash,
      nodes,
      schedule: this.#faults.items,
      counts: { ok: 0, failed: 0, unknown: 0, committed: 0, starts: nodes + this.#crashes, terms: 0, memberships: 1 },
      situations: {
        crashes: this.#crashes,
        ...this.#holders.counts,
        ...this.#holders.situations.counts,
        ...this.#situations.counts,
      },
    });
  }

  async #script(faultyMs: number): Promise<void> {
    for (const member of this.#members) {
      member.start();
    }
    while (this.#timeline.nowMs < faultyMs) {
      await this.#pass(this.#random.below(2 * FAULT_INTERVAL_MS));
      this.#step();
    }
    this.#network.heal();
    for (const member of this.#members) {
      member.process?.resume();
      if (member.process === null) {
        member.start();
      }
    }
    const { counts } = this.#holders;
    const before = { ...counts, revision: this.#oracle.store.revision };
    const findProblem = (): string | null => {
      if (counts.locks === before.locks || counts.leases === before.leases) {
        return 'locks or leases made no progress';
      }
      if (this.#oracle.store.revision === before.revision) {
        return 'no writes after healing';
      }
      const isLate = [...this.#watches.values()].flat().some((watched) => watched.next(before.revision) !== null);
      return isLate ? 'a watch made no progress' : null;
    };
    for (let waitedMs = 0; waitedMs < RECOVERY_MS && findProblem() !== null; waitedMs += FAULT_INTERVAL_MS) {
      await this.#pass(FAULT_INTERVAL_MS);
    }
    assert.equal(findProblem(), null);
  }

  async #pass(ms: number): Promise<void> {
    await this.#timeline.run(this.#timeline.nowMs + ms);
    if (this.#failure !== null) {
      throw new Error('the run has failed');
    }
  }

  /** Restarts a random member if it is down, and otherwise draws a fault for it. */
  #step(): void {
    const member = this.#random.pick(this.#members as readonly [Member, ...Member[]]);
    const name = member.process === null ? 'no fault' : this.#random.pick(FAULTS);
    if (member.process === null) {
      member.start();
    }
    const drawn = name === 'no fault' ? null : { name, id: member.id, amount: AMOUNTS[name](this.#random) };
    const fault = this.#faults.at('fault', drawn);
    if (fault !== null) {
      this.#inject(fault.name, fault.id, fault.amount);
    }
  }

  #inject(fault: keyof typeof AMOUNTS, id: number, amount: number): void {
    const member = this.#members[id - 1];
    const process = member?.process ?? null;
    if (process === null) {
      return;
    }
    this.#trace.line(id, fault);
    if (fault === 'crash') {
      this.#holders.beforeCrash(process);
      member?.kill();
      this.#crashes += 1;
    } else if (fault === 'partition') {
      const applies = (from: number, to: number): boolean => (from === id) !== (to === id);
      this.#timeline.after(amount, this.#network.add({ applies, condition: { isCut: true } }));
    } else if (fault === 'stall') {
      process.stall(amount);
    } else if (fault === 'clock rate') {
      process.setRate(amount);
    } else {
      process.jumpWallClock(amount);
    }
  }

  #use(incarnation: Incarnation): void {
    const random = () => new Random(this.#random.below(2 ** 32));
    const watched = this.#watches.get(incarnation.id) ?? [];
    const clients = [
      ...[request, request, read, swap].map((use) => use(incarnation, random(), this.#oracle)),
      ...[lock, lock, lease].map((use) => use(incarnation, random(), this.#holders)),
      permit(incarnation, random(), this.#oracle, this.#holders),
      ...watched.map((expected) => watch(incarnation, random(), expected)),
    ];
    for (const client of clients) {
      client.catch((error: unknown) => incarnation.process.isAlive && this.#fail(error));
    }
  }

  #newWatch(): ExpectedChanges {
    const random = this.#random;
    return new ExpectedChanges(this.#oracle.store, { ...randomKeys(random), withPrevious: random.once(2) }, 2);
  }

  #guard(check: () => unknown): void {
    try {
      check();
    } catch (error) {
      this.#fail(error);
    }
  }

  /** A failed assertion violates the `checked` kind of property. Any other error is a crash. */
  #fail(error: unknown, checked: 'safety' | 'liveness' = 'safety'): void {
    const outcome = error instanceof assert.AssertionError ? checked : 'crash';
    this.#failure ??= { outcome, property: 'the guarantees of coordination', message: inspect(error) };
    this.#timeline.halt();
  }
}
