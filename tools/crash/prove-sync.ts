/**
 * Checks, from the system calls of real runs, that no write is acknowledged before it is durable. Requires strace:
 * `npx node --conditions=zlayer-source tools/crash/prove-sync.ts --cuts 300 --seed 1`.
 * Exits with 1 if a write was acknowledged too early or would be lost, and with 2 if strace is unavailable.
 */
import { program } from 'commander';
import { integer } from '../shared/command.ts';
import { cutPower } from './trace/power-cuts.ts';
import { checkPublishOrder, type SyncOrder } from './trace/sync-order.ts';
import { canTrace, runTraced } from './trace/traced-run.ts';

const { cuts, seed } = program
  .description('Checks in the system calls of real runs that nothing is acknowledged before it is durable.')
  .option('--cuts <n>', 'number of simulated power cuts', integer({ min: 1 }), 300)
  .option('--seed <n>', 'seed for the workload and the cuts', integer({ min: 0 }), 1)
  .parse()
  .opts<{ cuts: number; seed: number }>();

if (canTrace()) {
  await prove();
} else {
  console.log('cannot check the order of writes and syncs: strace is not installed, or tracing is not permitted');
  process.exitCode = 2;
}

async function prove(): Promise<void> {
  const log = runTraced('log', 'done append', 400, seed);
  const snapshots = runTraced('snapshots', 'done publish', 20, seed);
  show('Snapshots', checkPublishOrder(snapshots.calls, 'done publish'));
  const honest = await cutPower(log, { cuts, seed, isHonest: true });
  console.log(
    `${honest.cuts} power cuts: ${honest.acknowledged} acknowledged writes checked, ${honest.problems.length} cuts lost or corrupted data`,
  );
  for (const problem of honest.problems.slice(0, 10)) {
    console.log(`  ${problem}`);
  }
  const lying = await cutPower(log, { cuts, seed, isHonest: false });
  console.log(
    `Control, with a disk that ignores syncs: ${lying.problems.length} of ${lying.cuts} cuts lost or corrupted data`,
  );
  if (honest.problems.length > 0 || lying.problems.length === 0) {
    process.exitCode = 1;
  }
}

function show(what: string, { counts, violations }: SyncOrder): void {
  const counted = Object.entries(counts).map(([name, count]) => `${count} ${name}`);
  console.log(`${what}: ${counted.join(', ')}; ${violations.length} ordering violations`);
  for (const violation of violations) {
    console.log(`  ${violation}`);
  }
  if (violations.length > 0) {
    process.exitCode = 1;
  }
}
