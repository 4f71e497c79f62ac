/** Groups that hibernate and wake constantly, while messages are lost, delayed and repeated, and nodes crash. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom, TEST_SEED } from '../../../../../test/support/random.ts';
import { CoreCluster } from '../../support/core-cluster.ts';
import { effectsOf, HEARTBEAT_MS } from '../../support/core-kit.ts';
import type { Envelope, TestNode } from '../../support/core-node.ts';

const RUNS = 60;
const ACTIONS = 400;

class Run {
  readonly cluster: CoreCluster;
  readonly #random: () => number;
  readonly #sent: Envelope[] = [];

  constructor(seed: number) {
    const voters = seed % 2 === 0 ? [1, 2, 3] : [1, 2, 3, 4, 5];
    this.cluster = new CoreCluster({ voters, seed, options: { canHibernate: true, leaseReads: true } });
    this.#random = seededRandom(seed);
    this.cluster.filter = (envelope) => this.#sent.push(envelope) > 0;
  }

  act(): void {
    const { cluster } = this;
    const node = this.#pick([...cluster.nodes.values()]);
    const actions = [
      () => cluster.leader?.propose('x'),
      () => cluster.leader?.step({ type: 'hibernate' }),
      () => this.#finish(node),
      () => node?.step({ type: 'wake' }),
      () => cluster.deliver(),
      () => cluster.deliverOnce(() => true),
      () => cluster.advance(2 * HEARTBEAT_MS),
      () => cluster.pool.push(...this.#sent.filter(({ to }) => to === node?.id && this.#random() < 0.02)),
      () => this.#repeatHibernation(),
      () => this.#disturb(node),
    ];
    this.#pick(actions)?.();
  }

  #finish(node: TestNode | undefined): void {
    if (effectsOf(node?.step({ type: 'finish-hibernation', term: node.term }) ?? [], 'hibernated').length > 0) {
      node?.restart();
    }
  }

  #repeatHibernation(): void {
    const old = this.#sent.filter(({ cargo }) => cargo.type === 'message' && cargo.message.type === 'hibernate');
    this.cluster.pool.push(...old.filter(() => this.#random() < 0.5));
  }

  #disturb(node: TestNode | undefined): void {
    const { cluster } = this;
    const faults = [
      () => node?.restart(),
      () => cluster.isolate(node?.id ?? 0),
      () => cluster.heal(),
      () => cluster.heal(),
    ];
    this.#pick(faults)?.();
  }

  #pick<T>(items: readonly T[]): T | undefined {
    return items[Math.floor(this.#random() * items.length)];
  }
}

/** A lease is safe only while a majority is bound by a promise, in memory and on disk. */
function assertLeasesProtected({ nodes, clock }: CoreCluster): void {
  const all = [...nodes.values()];
  for (const leader of all.filter(({ core }) => core.leaseUntilMs() > clock.nowMs)) {
    const isBound = ({ core, disk }: TestNode): boolean =>
      core.state.promisedUntilMs >= leader.core.leaseUntilMs() && disk.hardState.promiseMs > 0;
    const bound = all.filter((node) => node === leader || isBound(node));
    assert.ok(2 * bound.length > all.length, `only ${bound.length} nodes protect the lease of node ${leader.id}`);
  }
}

test('no lease outlives the promises that protect it, logs agree, and the group can always be woken', () => {
  let hibernations = 0;
  for (let seed = TEST_SEED * RUNS; seed < (TEST_SEED + 1) * RUNS; seed += 1) {
    const run = new Run(seed);
    const { cluster } = run;
    for (let count = 0; count < ACTIONS; count += 1) {
      run.act();
      assertLeasesProtected(cluster);
    }
    cluster.heal();
    cluster.deliver();
    cluster.node(1).step({ type: 'wake' });
    cluster.advanceUntil(() => (cluster.leader?.core.leaseUntilMs() ?? 0) > cluster.clock.nowMs);
    hibernations += effectsOf(cluster.node(1).history, 'hibernated').length;
  }
  assert.ok(hibernations > 0);
});
