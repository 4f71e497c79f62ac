/** The state of a lifecycle run, and its oracles. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { LifecycleArguments } from '../cli/lifecycle-arguments.ts';
import { eventually, Failure } from '../support/failure.ts';
import { Load } from './load.ts';
import type { Machine } from './pod.ts';
import type { Backup, Post, Product } from './product.ts';
import { Release } from './release.ts';
import { connect } from './service-client.ts';

/** Allows for several elections on a busy machine. A group without a quorum never recovers while the pod is down. */
const ELECTION_TIMEOUT_MS = 45_000;

export class LifecycleRun {
  readonly product: Product;
  readonly random: SeededRandom;
  readonly load: Load;
  release: Release;
  readonly #machine: Machine;
  readonly #args: LifecycleArguments;
  #releaseCount = 0;

  constructor(machine: Machine, product: Product, args: LifecycleArguments) {
    this.#machine = machine;
    this.product = product;
    this.#args = args;
    this.random = new SeededRandom(args.seed);
    this.load = new Load(product, this.random.fork('load'), args.rate);
    this.release = this.newRelease();
  }

  newRelease(): Release {
    this.#releaseCount += 1;
    const name = `db${this.#releaseCount}`;
    return new Release(this.#machine, name, {
      product: this.#args.product,
      image: 'zlayer',
      tokensSecret: 'tokens',
      ...(this.#args.seed % 2 === 0 && { tlsSecret: 'tls' }),
      ...this.product.values({ name, machine: this.#machine }, false),
    });
  }

  /** Checks that every group takes a write. */
  async checkWritable(situation: string): Promise<void> {
    const { load, release } = this;
    await this.#forEachGroup((group) => load.write(load.connect(release), group)).catch((error) => {
      throw new Failure('liveness', `${situation}, a group is not writable ${error.message}`);
    });
  }

  /** Kills a pod as soon as all are ready, and keeps it down until every group has taken a write. */
  async checkReadiness(): Promise<void> {
    const { release } = this;
    const ordinal = this.random.pick(release.ordinals);
    const awaited = release.pods.filter(({ isReady }) => !isReady);
    await release.untilReady();
    // Killing the only pod that has just started would not test its readiness.
    const isSkipped = awaited.length === 1 && awaited[0] === release.pod(ordinal);
    const victim = release.pod((ordinal + Number(isSkipped)) % release.pods.length);
    this.load.enter('kill');
    this.#machine.print(`all pods are ready: killing ${victim.name}`);
    await victim.kill();
    await this.checkWritable(`all pods were ready, but without ${victim.name}`);
    victim.start();
    await release.untilReady();
  }

  /** Checks the state that each pod serves against the ledger, and returns the writes in it. */
  async checkWrites(asOfMs: number = Date.now()): Promise<readonly number[]> {
    let ids: readonly number[] = [];
    for (const pod of this.release.pods) {
      const connectToPod = (): Post => connect(this.release, this.product, () => pod);
      ids = (await this.#forEachGroup((group) => this.product.read(connectToPod(), group))).flat();
      this.load.ledger.check(pod.name, ids, asOfMs);
    }
    return ids;
  }

  /** Checks that a continuous backup can be restored. The step `restore` checks the other backups. */
  async checkBackup(): Promise<void> {
    if (this.product.readBackup !== undefined) {
      const { path, asOfMs } = await this.backUp();
      this.load.ledger.check('the backup', this.product.readBackup(path), asOfMs);
    }
  }

  async backUp(): Promise<Backup & { readonly path: string }> {
    const path = join(this.#machine.dataDirectory, 'backup');
    rmSync(path, { recursive: true, force: true });
    return { path, ...(await this.product.backUp(this.release, path)) };
  }

  async #forEachGroup<Result>(call: (group: number) => Promise<Result>): Promise<Result[]> {
    const groups = [...Array(this.product.groupCount).keys()];
    return await Promise.all(groups.map((group) => eventually(() => call(group), ELECTION_TIMEOUT_MS)));
  }
}
