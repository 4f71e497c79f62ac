/**
 * `sweep-process.ts RUN_ID` removes all resources of a run. With `--wait`, it first waits for its parent to exit, so
 * that even a killed run is cleaned up. This process is not tagged with the run ID.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { leftoversOf, sweepRun } from './sweep.ts';

const [runId = '', wait] = process.argv.slice(2);

/** The delay before checking again, since a resource may have been under construction during the sweep. */
const RECHECK_MS = 100;
const ROUNDS_MAX = 20;

async function sweepAll(): Promise<void> {
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    await sweepRun(runId);
    await delay(RECHECK_MS);
    if (leftoversOf(runId).length === 0) {
      return;
    }
  }
  process.exitCode = 1;
}

// Ctrl-C reaches every process of the terminal, but must not interrupt the sweep.
for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  process.on(signal, () => undefined);
}
if (wait === '--wait') {
  await new Promise<void>((resolve) => process.once('disconnect', resolve));
}
await sweepAll();
process.exit();
