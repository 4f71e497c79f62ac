/** The steps of a lifecycle run. Each begins when all pods are ready, and does not wait for its last pod. */
import { setTimeout as delay } from 'node:timers/promises';
import type { StepName } from '../cli/lifecycle-arguments.ts';
import { Failure } from '../support/failure.ts';
import type { LifecycleRun } from './lifecycle-run.ts';
import { createSecrets, rotationPhases } from './secrets.ts';

const DNS_DELAY_MAX_MS = 5000;
/** The "few seconds" that docs/operations/security.md asks for between the phases of a rotation. */
const ROTATION_PAUSE_MS = 3000;
/** How long pods without a majority are watched. A first start takes a fraction of that. */
const BOOTSTRAP_MS = 6000;

export const STEPS: Readonly<Record<StepName, (run: LifecycleRun) => Promise<void>>> = {
  /** A rolling update, without `minReadySeconds`. */
  async update({ release, random }) {
    await release.upgrade({ image: `zlayer:${random.uniqueId()}` });
    for (const ordinal of release.ordinals.toReversed()) {
      await release.untilReady();
      await release.replacePods([ordinal]);
    }
  },

  /** A release that fails to start must stop the update at its first pod. */
  async rollback(run) {
    const { release, product } = run;
    const ordinal = release.pods.length - 1;
    await release.upgrade(product.values(release, true));
    await release.replacePods([ordinal]);
    const failing = release.pod(ordinal);
    failing.mayExit = true;
    await release.untilAll('has not failed', (pod) => pod !== failing || !pod.isRunning || pod.hasBeenReady);
    if (failing.hasBeenReady) {
      throw new Failure('violation', `${failing.name} became ready with a failing release`);
    }
    await run.checkWritable('during a failing release');
    await release.upgrade(product.values(release, false));
    await release.replacePods([ordinal]);
  },

  /** The evicted pod stays pending until it has missed a write of every group. */
  async evict(run) {
    const ordinal = run.random.pick(run.release.ordinals);
    await run.release.deletePods([ordinal]);
    await run.checkWritable(`after the eviction of pod ${ordinal}`);
    await run.release.createPods([ordinal]);
  },

  /** One machine fails, or all do. For a while, the names of the new pods resolve to their previous addresses. */
  async address({ release, random }) {
    const ordinals = random.chance(0.25) ? release.ordinals : [random.pick(release.ordinals)];
    await Promise.all(ordinals.map((ordinal) => release.pod(ordinal).loseMachine()));
    await release.createPods(ordinals, random.between(0, DNS_DELAY_MAX_MS));
  },

  async volume({ release, product, random }) {
    const ordinal = random.pick(release.ordinals);
    await release.deletePodsAndClaims([ordinal]);
    await release.createPods([ordinal]);
    await product.afterLostVolume?.(release, ordinal);
  },

  async scale({ release, product, random }) {
    await product.scale(release, release.pods.length === 3 ? random.pick([4, 5]) : 3);
  },

  /** Each kubelet updates the files at a time of its own. */
  async rotate({ release, random }) {
    const next = await createSecrets(release.name, release.machine.dataDirectory);
    for (const secrets of rotationPhases(release.secrets, next)) {
      release.secrets = secrets;
      for (const pod of random.shuffle(release.pods)) {
        await delay(random.between(0, 500));
        pod.mountFiles(secrets);
      }
      await delay(ROTATION_PAUSE_MS);
    }
  },

  /** Takes a backup under load, loses most volumes or all, and restores into a new release. */
  async restore(run) {
    const { release, product, random, load } = run;
    const { path, asOfMs } = await run.backUp();
    await load.stop();
    const lost = random.shuffle(release.ordinals).slice(random.pick([0, 1]));
    await release.deletePodsAndClaims(lost);
    await release.createPods(lost);
    await release.untilAll('does not respond to probes', (pod) => pod.hasResponded);
    await delay(BOOTSTRAP_MS);
    if (lost.some((ordinal) => release.pod(ordinal).hasBeenReady)) {
      throw new Failure('violation', `an empty pod became ready after the loss of ${lost.length} volumes`);
    }
    await release.deletePodsAndClaims(release.ordinals);

    run.release = run.newRelease();
    await product.restore(run.release, path);
    load.ledger.resetTo(await run.checkWrites(asOfMs));
    load.start(run.release);
  },
};
