/** Runs the steps. It is a process of its own because only the clients' network namespace can reach the pods. */
import { join } from 'node:path';
import { inspect } from 'node:util';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { notifyParent, serveRpc } from '../../shared/rpc.ts';
import type { LifecycleArguments } from '../cli/lifecycle-arguments.ts';
import { NamespaceNetwork } from '../network/namespace-network.ts';
import type { Finding } from '../report/result.ts';
import { Failure } from '../support/failure.ts';
import { Launcher } from '../support/launch.ts';
import { etcd } from './etcd.ts';
import { LifecycleRun } from './lifecycle-run.ts';
import type { Tally } from './load.ts';
import { application, groups } from './own-image.ts';
import type { Machine } from './pod.ts';
import { ADDRESS_COUNT, PodNetwork } from './pod-network.ts';
import { sqlite } from './sqlite.ts';
import { STEPS } from './steps.ts';

export type LifecycleCommands = {
  readonly run: {
    readonly params: Pick<Machine, 'runId' | 'dataDirectory' | 'reportDirectory'> & { args: LifecycleArguments };
    readonly result: { readonly finding: Finding | null; readonly tallies: readonly [string, Tally][] };
  };
};

const PRODUCTS = { application, sqlite, etcd, groups };

function print(line: string): void {
  notifyParent(`${new Date().toISOString()} ${line}`);
}

async function runSteps(run: LifecycleRun, { steps, kinds }: LifecycleArguments): Promise<null> {
  await run.release.install();
  await run.release.untilReady();
  await run.checkWritable('after the installation');
  run.load.start(run.release);
  const rounds = Array.from({ length: Math.ceil(steps / kinds.length) }, (_, round) =>
    run.random.fork(round).shuffle(kinds),
  );
  for (const [index, step] of rounds.flat().slice(0, steps).entries()) {
    print(`step ${index + 1}: ${step}, with ${run.release.pods.length} pods of ${run.release.name}`);
    run.load.enter(step);
    await STEPS[step](run);
    await run.checkReadiness();
    await run.checkWrites();
    await run.checkBackup();
  }
  await run.load.stop();
  await run.checkWrites();
  return null;
}

serveRpc<LifecycleCommands>({
  async run({ args, ...setup }) {
    const { runId, dataDirectory } = setup;
    const launcher = await Launcher.open(runId);
    const namespaces = new NamespaceNetwork({ runId, nodes: ADDRESS_COUNT, proxies: null });
    const network = new PodNetwork(namespaces, join(dataDirectory, 'dns'), new SeededRandom(args.seed).fork('network'));
    const { promise: failed, reject: fail } = Promise.withResolvers<never>();
    const run = new LifecycleRun({ ...setup, launcher, network, print, fail }, PRODUCTS[args.product], args);
    const finding = await Promise.race([runSteps(run, args), failed]).catch(
      (error): Finding =>
        error instanceof Failure
          ? { outcome: error.outcome, text: error.message }
          : { outcome: 'crash', text: inspect(error) },
    );
    launcher.killAll();
    return { finding, tallies: [...run.load.tallies] };
  },
});
