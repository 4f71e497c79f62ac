/** `npm run chaos -- lifecycle`: prepares the machine, and reports the result. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { UsageError } from '../../shared/command.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { formatTable } from '../../shared/table.ts';
import { workDirectory } from '../cleanup/run-id.ts';
import { EXIT_CODES } from '../cli/exit-codes.ts';
import type { LifecycleArguments } from '../cli/lifecycle-arguments.ts';
import { NamespaceNetwork, namespaceProblem } from '../network/namespace-network.ts';
import { keepData, makeReportDirectory } from '../run/workspace.ts';
import { canRun } from '../support/launch.ts';
import { buildImage } from './image.ts';
import type { LifecycleCommands } from './lifecycle-process.ts';
import type { Machine } from './pod.ts';
import { ADDRESS_COUNT } from './pod-network.ts';

/** The longest possible timer. Each wait of the run has a limit of its own. */
const RUN_TIMEOUT_MS = 2 ** 31 - 1;

/** Resolves with the exit code. */
export async function runLifecycle(
  args: LifecycleArguments,
  { runId, launcher, print }: Pick<Machine, 'runId' | 'launcher' | 'print'>,
): Promise<number> {
  await checkPrerequisites(args);
  const dataDirectory = workDirectory(runId);
  mkdirSync(dataDirectory, { mode: 0o700 });
  const reportDirectory = makeReportDirectory(args.report, `lifecycle-${args.product}-seed-${args.seed}`);
  print(`the logs are in ${reportDirectory}`);
  buildImage(join(dataDirectory, 'image'));
  const network = await NamespaceNetwork.open({ runId, nodes: ADDRESS_COUNT, proxies: null });
  const child = launcher.launch({
    module: 'lifecycle/lifecycle-process.ts',
    namespace: network.clientNamespace,
    logFile: join(reportDirectory, 'lifecycle.log'),
  });
  const rpc = new RpcClient<LifecycleCommands>(child, (line) => print(String(line)));
  const { finding, tallies } = await rpc.call('run', { args, runId, dataDirectory, reportDirectory }, RUN_TIMEOUT_MS);
  launcher.killAll();
  const rows = tallies.map(([step, { count, acknowledged, failed, gapMs }]) =>
    [step, count, acknowledged, failed, Math.round(gapMs)].map(String),
  );
  print(formatTable([['step', 'count', 'acknowledged', 'failed', 'longest gap, ms'], ...rows]));
  print(`${args.product}, seed ${args.seed}: ${finding ? `${finding.outcome.toUpperCase()}: ${finding.text}` : 'ok'}`);
  if (finding !== null) {
    keepData({ dataDirectory, reportDirectory });
  }
  return EXIT_CODES[finding?.outcome ?? 'ok'];
}

async function checkPrerequisites({ product }: LifecycleArguments): Promise<void> {
  const problem = await namespaceProblem();
  if (problem !== null) {
    throw new UsageError(problem);
  }
  for (const program of ['helm', 'openssl', ...(product === 'etcd' ? ['/usr/bin/etcdctl'] : [])]) {
    if (!(await canRun(program, ['version']))) {
      throw new UsageError(`the program '${program}' is missing`);
    }
  }
}
