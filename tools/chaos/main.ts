/** `npm run chaos`: see `--help` and docs/internals/verification.md. */
import { randomInt } from 'node:crypto';
import { join } from 'node:path';
import { runCommand } from '../shared/command.ts';
import { ownRunId, workDirectory } from './cleanup/run-id.ts';
import { startWatcher, sweepDeadRuns, sweepNow } from './cleanup/sweep.ts';
import { type ChaosArguments, type Command, parseArguments } from './cli/arguments.ts';
import { EXIT_CODES } from './cli/exit-codes.ts';
import { runLifecycle } from './lifecycle/run-lifecycle.ts';
import { describeFault, makeSchedule } from './nemesis/fault.ts';
import { reportTable, writeReport } from './report/output.ts';
import { ChaosRun } from './run/chaos-run.ts';
import { probeEnvironment } from './run/environment.ts';
import { summarise } from './run/summary.ts';
import { keepData, openWorkspace } from './run/workspace.ts';
import { Launcher } from './support/launch.ts';

const runId = ownRunId();
const launcher = await Launcher.open(runId);
const print = (line: string): void => console.error(line);

/** Cleans up synchronously and exits, so that work in flight cannot create new resources. */
function interrupt(): void {
  print('interrupted: cleaning up');
  cleanUp();
  process.exit(EXIT_CODES.interrupted);
}

/** Without this handler Node.js would exit with 1, which means a usage error. */
function onUncaughtException(error: unknown): void {
  console.error(error);
  cleanUp();
  process.exit(EXIT_CODES.crash);
}

function cleanUp(): void {
  launcher.killAll();
  if (!sweepNow(runId)) {
    print('cleanup is incomplete; run npm run chaos -- --clean to retry');
  }
}

async function runChaos(args: ChaosArguments, backupLocation?: string): Promise<number> {
  const environment = await probeEnvironment(args, workDirectory(runId));
  const { networkKind, nemeses, skipped } = environment;
  for (const { nemesis, reason } of skipped) {
    print(`NOT TESTED: ${nemesis}: ${reason}`);
  }
  print(`seed ${args.seed}, nemeses: ${nemeses.join(', ') || 'none'}; network: ${networkKind}, state: ${args.state}`);
  const startedAt = new Date();
  const workspace = await openWorkspace(args, environment, { runId, launcher });
  const run = new ChaosRun({ args, environment, workspace, runId, backupLocation, print });
  const record = await run.run();
  const proxyCounts = await workspace.network.counts();
  const { historyFile } = run;
  const result = summarise({ args, environment, record, historyFile, startedAt, proxyCounts });
  if (result.outcome !== 'ok' || args.isKeepingData) {
    keepData(workspace);
  }
  writeReport(workspace.reportDirectory, result);
  print(reportTable(result));
  print(`report: ${join(workspace.reportDirectory, 'report.html')}`);
  if (args.isJson) {
    console.log(JSON.stringify(result, null, 2));
  }
  return EXIT_CODES[result.outcome];
}

async function runWithStore(args: ChaosArguments): Promise<number> {
  if (args.backup === undefined) {
    return await runChaos(args);
  }
  const { withStore } = await import('./sqlite/disaster.ts');
  return await withStore(args.backup, runId, (location) => runChaos(args, location));
}

async function runSwept(run: () => Promise<number>): Promise<number> {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, interrupt);
  }
  process.on('uncaughtException', onUncaughtException);
  startWatcher(runId);
  for (const removed of await sweepDeadRuns()) {
    print(`removed a leftover of a killed run: ${removed}`);
  }
  try {
    return await run();
  } finally {
    cleanUp();
  }
}

async function execute(command: Command): Promise<number> {
  switch (command.type) {
    case 'clean': {
      const removed = await sweepDeadRuns();
      for (const line of removed) {
        print(`removed: ${line}`);
      }
      if (removed.length === 0) {
        print('nothing to remove');
      }
      return EXIT_CODES.ok;
    }
    case 'plan':
      for (const fault of makeSchedule(command.args)) {
        console.log(describeFault(fault));
      }
      return EXIT_CODES.ok;
    case 'lifecycle':
      return await runSwept(() => runLifecycle(command.args, { runId, launcher, print }));
    default:
      return await runSwept(() => runWithStore(command.args));
  }
}

await runCommand((argv) => execute(parseArguments(argv, randomInt(2 ** 31))));
