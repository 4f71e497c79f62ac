/** `TEST_SEED=1 BACKUP_SEEDS=2000 npm test -- packages/sqlite/test/backup/model.slow.test.ts` runs more seeds. */
import { dirname } from 'node:path';
import { test } from 'node:test';
import { newPath } from '../support/replica.ts';
import { BackupModel, type Tally } from './model.ts';
import { StateTree } from './state-tree.ts';

const FIRST_SEED = Number(process.env['TEST_SEED'] ?? 1);
const SEED_COUNT = Number(process.env['BACKUP_SEEDS'] ?? 100);

test('every restore is exact or fails clearly, and clean health implies a backup', {
  timeout: 15_000 * SEED_COUNT,
}, async (t) => {
  const path = newPath(t);
  const [tree, tally]: [StateTree, Tally] = [new StateTree(path), new Map()];
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEED_COUNT; seed += 1) {
    await new BackupModel(seed, tree, dirname(path), tally).run().catch((cause: unknown) => {
      throw new Error(`to repeat this, set TEST_SEED=${seed} BACKUP_SEEDS=1`, { cause });
    });
  }
  t.diagnostic(`${SEED_COUNT} seeds: ${[...tally].map(([what, count]) => `${count} ${what}`).join(', ')}`);
});
