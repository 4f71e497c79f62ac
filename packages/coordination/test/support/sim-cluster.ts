/**
 * An adversarial model of a cluster for lease tests: deposed leaders that still believe they lead, delayed and lost
 * entries, lagging and paused nodes, and clock drift.
 */
import { IndeterminateError, NotLeaderError, type ProposeOptions } from 'zlayer-consensus';
import type { Random } from '../../../../test/support/random.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import type { Request, Response } from '../../src/core/requests.ts';
import type { LeaseNode } from '../../src/lease/lease-clock.ts';
import type { Machine } from './machines.ts';

const STEP_MS = 20;

interface LogEntry {
  readonly request: Request;
  readonly from: SimNode;
  readonly result: PromiseWithResolvers<Response>;
}

export class SimCluster {
  readonly random: Random;
  readonly nodes: readonly SimNode[];
  /** Applies committed entries immediately, so it has the newest state that any node could expose. */
  readonly newest: Machine;
  /** The number of committed entries. */
  committed = 0;
  log: readonly LogEntry[] = [];
  leader: SimNode | null = null;
  term = 0;
  #nowMs = 0;
  #events: readonly { readonly atMs: number; readonly run: () => void }[] = [];

  constructor(random: Random, newest: Machine, machines: readonly Machine[]) {
    this.random = random;
    this.newest = newest;
    this.nodes = machines.map((machine) => new SimNode(this, machine));
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  /** Resolves after a random delay of up to `maxMs`. */
  async pass(maxMs: number): Promise<void> {
    const atMs = this.#nowMs + this.random.below(maxMs);
    await new Promise<void>((run) => {
      this.#events = [...this.#events, { atMs, run }];
    });
  }

  async step(): Promise<void> {
    const { random } = this;
    this.#nowMs += STEP_MS;
    const due = this.#events.filter(({ atMs }) => atMs <= this.#nowMs);
    this.#events = this.#events.filter(({ atMs }) => atMs > this.#nowMs);
    for (const { run } of due) {
      run();
    }
    if (this.leader === null || random.once(100)) {
      this.#changeLeader();
    }
    if (random.once(3)) {
      const entries = this.log.slice(this.committed, this.committed + random.below(5));
      this.committed += entries.length;
      await this.newest.apply(...entries.map(({ request }) => request));
    }
    for (const node of this.nodes) {
      await node.step(STEP_MS);
    }
  }

  /** The new leader has all committed entries and possibly some others. The old leader finds out later. */
  #changeLeader(): void {
    const kept = this.committed + this.random.below(this.log.length - this.committed + 1);
    for (const { result } of this.log.slice(kept)) {
      result.reject(new IndeterminateError('the leader was lost'));
    }
    this.log = this.log.slice(0, kept);
    const old = this.leader;
    this.leader = this.nodes[this.random.below(this.nodes.length)] ?? null;
    this.term += 1;
    this.leader?.lead(this.term, kept);
    if (old !== null && old !== this.leader) {
      void this.pass(3000).then(() => old.follow(this.term));
    }
  }
}

export class SimNode implements LeaseNode {
  readonly time: FakeTime = new FakeTime({ immediates: 'real' });
  readonly machine: Machine;
  readonly #cluster: SimCluster;
  readonly #speed: number;
  #term = 0;
  #isLeading = false;
  /** The log length at this node's election. A linearizable read must wait for that position. */
  #firstIndex = 0;
  #applied = 0;
  #pausedMs = 0;
  /** True if the node was paused in the last step. */
  isPaused = false;

  constructor(cluster: SimCluster, machine: Machine) {
    this.#cluster = cluster;
    this.machine = machine;
    this.#speed = 0.96 + cluster.random.below(9) / 100;
  }

  lead(term: number, firstIndex: number): void {
    this.#term = term;
    this.#isLeading = true;
    this.#firstIndex = firstIndex;
  }

  follow(term: number): void {
    if (this.#cluster.leader === this) {
      return;
    }
    this.#term = term;
    this.#isLeading = false;
  }

  metrics(): ReturnType<LeaseNode['metrics']> {
    return { stopped: null, state: this.#isLeading ? 'leader' : 'follower', currentTerm: this.#term };
  }

  async propose(request: Request, { forward }: ProposeOptions): Promise<Response> {
    const cluster = this.#cluster;
    if (forward === false) {
      if (!this.#isLeading) {
        throw new NotLeaderError(1, null, null);
      }
    } else {
      await cluster.pass(200);
    }
    if (cluster.random.once(10) || (forward === false && cluster.leader !== this)) {
      await cluster.pass(2000);
      throw new IndeterminateError('the request timed out');
    }
    const result = Promise.withResolvers<Response>();
    // A `Machine` applies all entries in term 1.
    const logged =
      request.type === 'checkpoint' ? { ...request, term: request.term === cluster.term ? 1 : 0 } : request;
    cluster.log = [...cluster.log, { request: logged, from: this, result }];
    return await result.promise;
  }

  /** Confirms leadership at one moment after the call. The node may be deposed afterwards without knowing. */
  async ensureLinearizable(): Promise<void> {
    const cluster = this.#cluster;
    await cluster.pass(200);
    const position = Math.max(cluster.committed, this.#firstIndex);
    do {
      if (cluster.leader !== this) {
        throw new NotLeaderError(1, null, null);
      }
      await cluster.pass(100);
    } while (cluster.committed < position);
    await this.#apply(position);
  }

  async step(ms: number): Promise<void> {
    const { random, committed } = this.#cluster;
    if (random.once(300)) {
      this.#pausedMs = random.below(4000);
    }
    this.isPaused = this.#pausedMs > 0;
    if (this.isPaused) {
      this.#pausedMs -= ms;
      this.time.spend(ms * this.#speed);
    } else {
      this.time.tick(ms * this.#speed);
      if (random.once(3)) {
        await this.#apply(committed);
      }
    }
    await new Promise((resolve) => setImmediate(resolve));
  }

  async #apply(position: number): Promise<void> {
    const entries = this.#cluster.log.slice(this.#applied, position);
    this.#applied += entries.length;
    const responses = await this.machine.apply(...entries.map(({ request }) => request));
    for (const [index, { from, result }] of entries.entries()) {
      const response = responses[index];
      if (from === this && response !== undefined) {
        result.resolve(response);
      }
    }
  }
}
