/**
 * A cluster at its worst, in simulated time: whole nodes crash, stand still, are cut off and have clocks of different
 * speeds, while clients use all that there is. At the end nothing is wrong any more, and all must get well.
 */
import assert from 'node:assert/strict';
import { Random } from '../../../../test/support/random.ts';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';
import { addressOf } from '../../../testing/src/simulated/network/addresses.ts';
import { SimFabric } from '../../../testing/src/simulated/network/sim-fabric.ts';
import { Timeline } from '../../../testing/src/simulated/time/timeline.ts';
import { ExpectedChanges } from '../support/expected-changes.ts';
import { randomKeys } from '../support/random-requests.ts';
import { lease, lock, read, request, watch } from './clients.ts';
import { Holders } from './holders.ts';
import { type Life, Member } from './member.ts';
import { Truth } from './truth.ts';

const IDS = [1, 2, 3];
const WATCHES_PER_MEMBER = 3;
const FAULT_INTERVAL_MS = 500;
const HOUR_MS = 3_600_000;
/** For elections, for the leases of the dead to run out, and for slow readers. */
const RECOVERY_MS = 20_000;

export class SimRun {
  readonly truth: Truth = new Truth();
  readonly holders: Holders = new Holders();
  readonly #random: Random;
  readonly #timeline = new Timeline();
  readonly #fabric: SimFabric;
  readonly #members: readonly Member[];
  /** They outlive the processes that read them. */
  readonly #watches: ReadonlyMap<number, readonly ExpectedChanges[]>;
  #failure: { readonly error: unknown } | null = null;
  crashes = 0;

  constructor(seed: number) {
    this.#random = new Random(seed);
    const random = new SeededRandom(`coordination-${seed}`);
    const ignore = (): void => undefined;
    this.#fabric = new SimFabric({
      timeline: this.#timeline,
      random: random.fork('network'),
      latencyMaxMs: 5,
      detectionMaxMs: 100,
      onSend: ignore,
      onArrive: ignore,
      onNews: ignore,
    });
    this.#watches = new Map(IDS.map((id) => [id, Array.from({ length: WATCHES_PER_MEMBER }, () => this.#newWatch())]));
    this.#members = IDS.map((id) => {
      return new Member(id, {
        fabric: this.#fabric,
        random: random.fork(id),
        peers: IDS.map((each) => addressOf(each)),
        onApplied: (entry, response) => {
          this.#guard(() => this.truth.applied(entry, response) && this.holders.check(this.truth.store));
        },
        onUp: (life) => this.#use(life),
        onFailed: (error) => this.#fail(error),
      });
    });
  }

  async run(faultyMs: number): Promise<void> {
    for (const member of this.#members) {
      member.start();
    }
    while (this.#timeline.nowMs < faultyMs) {
      await this.#pass(this.#random.below(2 * FAULT_INTERVAL_MS));
      this.#breakSomething();
    }
    this.#fabric.heal();
    for (const member of this.#members) {
      member.process?.resume();
      if (member.process === null) {
        member.start();
      }
    }
    const { counts } = this.holders;
    const before = { ...counts, revision: this.truth.store.revision };
    await this.#pass(RECOVERY_MS);
    assert.ok(counts.locks > before.locks && counts.leases > before.leases, 'locks or leases stand still');
    assert.ok(this.truth.store.revision > before.revision, 'nothing is written');
    for (const watched of [...this.#watches.values()].flat()) {
      assert.equal(watched.next(before.revision), null, 'a watch stands still');
    }
  }

  async #pass(ms: number): Promise<void> {
    await this.#timeline.run(this.#timeline.nowMs + ms);
    if (this.#failure !== null) {
      throw this.#failure.error;
    }
  }

  #breakSomething(): void {
    const random = this.#random;
    const member = random.pick(this.#members as readonly [Member, ...Member[]]);
    const { process } = member;
    if (process === null) {
      member.start();
      return;
    }
    switch (random.below(6)) {
      case 0:
        member.crash();
        this.crashes += 1;
        break;
      case 1: {
        const applies = (from: number, to: number): boolean => (from === member.id) !== (to === member.id);
        const heal = this.#fabric.add({ applies, condition: { isCut: true } });
        this.#timeline.after(random.below(6000), heal);
        break;
      }
      case 2:
        process.stall(random.below(5000));
        break;
      case 3:
        process.setRate(0.97 + random.below(7) / 100);
        break;
      case 4:
        process.jumpWallClock(random.below(3) * HOUR_MS - HOUR_MS);
        break;
      default:
        // A quiet time.
        break;
    }
  }

  #use(life: Life): void {
    const random = () => new Random(this.#random.below(2 ** 32));
    const { truth, holders } = this;
    const watched = this.#watches.get(life.id) ?? [];
    const clients = [
      ...[request, request, read].map((use) => use(life, random(), truth)),
      ...[lock, lock, lease].map((use) => use(life, random(), holders)),
      ...watched.map((expected) => watch(life, random(), expected)),
    ];
    for (const client of clients) {
      client.catch((error: unknown) => life.process.isAlive && this.#fail(error));
    }
  }

  #newWatch(): ExpectedChanges {
    const random = this.#random;
    return new ExpectedChanges(this.truth.store, { ...randomKeys(random), withPrevious: random.once(2) }, 2);
  }

  #guard(check: () => unknown): void {
    try {
      check();
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#timeline.halt();
  }
}
