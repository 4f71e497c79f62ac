/** `npm run chaos:groups`: see `--help` and docs/internals/verification.md. */

import { randomInt } from 'node:crypto';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { checkLinearizability, formatViolation } from 'zlayer-consensus-testing';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { createCommand, integer, runCommand } from '../../shared/command.ts';
import { freeAddresses } from '../../shared/free-addresses.ts';
import { listModel, resolveAppends } from '../../simulator/groups/list-model.ts';
import { ownRunId, tokenOf, workDirectory } from '../cleanup/run-id.ts';
import { startWatcher, sweepNow } from '../cleanup/sweep.ts';
import { EXIT_CODES, type Outcome } from '../cli/exit-codes.ts';
import { Launcher } from '../support/launch.ts';
import { alternateLeaseReads } from '../support/lease-reads.ts';
import { GroupsRun, LivenessError } from './groups-run.ts';
import { HostProcesses } from './host-processes.ts';

const DESCRIPTION =
  'Kills, pauses and drains five real hosts of groups under load, and checks the history of each group.';

interface Verdict {
  readonly outcome: Outcome;
  readonly message?: string;
}

function checkHistory({ history }: GroupsRun): Verdict | null {
  const result = checkLinearizability(resolveAppends(history.operations()), listModel());
  if (result.verdict === 'violation') {
    return { outcome: 'violation', message: formatViolation(result.violation) };
  }
  return result.verdict === 'undecided' ? { outcome: 'undecided' } : null;
}

async function main(argv: readonly string[]): Promise<number> {
  const { seconds, seed } = createCommand('chaos:groups', DESCRIPTION)
    .option('--seconds <n>', 'start new rounds of faults for this long', integer({ min: 0, max: 86_400 }), 60)
    .option('--seed <n>', 'determines the faults', integer({ min: 0 }), randomInt(2 ** 31))
    .parse(argv, { from: 'user' })
    .opts<{ seconds: number; seed: number }>();
  const runId = ownRunId();
  const directory = workDirectory(runId);
  startWatcher(runId);
  mkdirSync(directory, { recursive: true });
  const [launcher, peers] = await Promise.all([Launcher.open(runId), freeAddresses(5)]);
  let end: (verdict: Verdict) => void = () => undefined;
  const onCrash = (message: string): void => end({ outcome: 'crash', message });
  const nextLeaseReads = alternateLeaseReads(seed);
  const hosts = new HostProcesses({ launcher, peers, directory, authToken: tokenOf(runId), nextLeaseReads, onCrash });
  const run = new GroupsRun(hosts, new SeededRandom(seed));
  const ending = await new Promise<Verdict>((resolve) => {
    end = resolve;
    run.run(1000 * seconds).then(
      () => end({ outcome: 'ok' }),
      (error) => end({ outcome: error instanceof LivenessError ? 'liveness' : 'crash', message: String(error) }),
    );
  });
  launcher.killAll();
  const { outcome, message } = checkHistory(run) ?? ending;
  const counts = Object.entries(run.counts).map(([name, count]) => `${count} ${name}`);
  console.error(`seed ${seed}: ${outcome}; ${counts.join(', ')}`);
  if (outcome !== 'ok') {
    const kept = join('.chaos', `groups-seed-${seed}-${runId}`);
    cpSync(directory, kept, { recursive: true, filter: (path) => !/\/lock\.[^/]+$/.test(path) });
    writeFileSync(join(kept, 'history.jsonl'), run.history.toJsonLines());
    console.error(`${message ?? ''}\nthe logs, data and history are in ${kept}`);
  }
  sweepNow(runId);
  return EXIT_CODES[outcome];
}

await runCommand(main);
