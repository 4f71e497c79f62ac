/** Write throughput with and without continuous backup, in alternating rounds: `npm run bench -- sqlite-backup`. */
import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { program } from 'commander';
import { listBackups } from '../../../packages/sqlite/src/index.ts';
import { pause } from '../../../packages/sqlite/src/system/pause.ts';
import { withLocation } from '../../../packages/sqlite/test/backup/seaweedfs.ts';
import { storeAt } from '../../../packages/sqlite/test/backup/store-option.ts';
import { decimal, integer } from '../../shared/command.ts';
import { freeAddresses } from '../../shared/free-addresses.ts';

/** Keeps the last upload of one round out of the next. */
const SETTLE_MS = 600;

const { rounds, seconds, s3 } = program
  .description('Compares inserts on two clusters of three processes, one of which has a continuous backup.')
  .option('--rounds <n>', 'number of rounds', integer({ min: 1 }), 5)
  .option('--seconds <n>', 'duration of each load', decimal({ min: 0.01 }), 2)
  .option('--s3', 'back up to SeaweedFS on this machine instead of a directory', false)
  .parse()
  .opts<{ rounds: number; seconds: number; s3: boolean }>();
const root = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-bench-'));
const children: ChildProcess[] = [];

/** Returns a function that measures the inserts per second on the cluster's leader. */
async function startCluster(name: string, more: object): Promise<(inFlight: number) => Promise<number>> {
  const peers = await freeAddresses(3);
  const nodes = peers.map((address, index) => {
    const options = { ...more, id: index + 1, address, peers, directory: join(root, `${name}-${index + 1}`) };
    return fork(new URL('./sqlite-process.ts', import.meta.url), [JSON.stringify(options)]);
  });
  children.push(...nodes);
  await Promise.all(nodes.map((node) => once(node, 'message')));
  const [leader] = nodes;
  assert.ok(leader !== undefined);
  return async (inFlight) => {
    await pause(SETTLE_MS);
    leader.send({ kind: 'write', inFlight, durationMs: 1000 * seconds });
    return (await once(leader, 'message'))[0];
  };
}

const median = (values: number[]): number => Math.round(values.toSorted((a, b) => a - b)[values.length >> 1] ?? 0);

await withLocation(s3, async (store) => {
  try {
    const clusters = [await startCluster('plain', {}), await startCluster('backup', { backup: { store } })];
    for (const inFlight of [1, 64]) {
      const sides = clusters.map((measure) => ({ measure, rates: [] as number[] }));
      for (let round = 0; round <= rounds; round += 1) {
        for (const { measure, rates } of round % 2 === 0 ? sides : sides.toReversed()) {
          rates.push(await measure(inFlight));
        }
      }
      // The first round is the warm-up.
      const [plain = 0, backedUp = 0] = sides.map(({ rates }) => median(rates.slice(1)));
      console.log(`${inFlight} in flight: ${plain}/s, with backup ${backedUp}/s: ${(backedUp / plain).toFixed(2)}x`);
    }
    console.log(`periods in the backup: ${(await listBackups(await storeAt(store))).length}`);
  } finally {
    await Promise.all(children.map((child) => child.kill('SIGKILL') && once(child, 'exit')));
    rmSync(root, { recursive: true });
  }
});
