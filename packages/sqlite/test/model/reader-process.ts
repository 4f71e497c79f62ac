/**
 * A process that reads a node's database in a loop, and checks that each state is consistent and stable within a
 * transaction. Its parent sends the path to read, or null. After closing the previous file, it responds with the number
 * of reads so far.
 */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout } from 'node:timers/promises';
import { FINGERPRINT_SQL } from './contents.ts';

let wanted: string | null = null;
let reads = 0;
let reading: Promise<void> = Promise.resolve();

async function read(path: string): Promise<void> {
  const database = new DatabaseSync(path, { timeout: 10_000 });
  const query = database.prepare(FINGERPRINT_SQL);
  while (wanted === path) {
    database.exec('BEGIN');
    const seen = query.get();
    assert.equal(seen?.['fingerprint'], seen?.['expected']);
    await setTimeout(1 + (reads % 8));
    assert.deepEqual(query.get(), seen);
    database.exec('COMMIT');
    reads += 1;
    // A reader that starts while the index is being rebuilt delays the node. That should happen, but not at every step.
    await setTimeout((reads % 20) * 10);
  }
  database.close();
}

process.on('disconnect', () => process.exit());
process.on('message', ({ path }: { readonly path: string | null }) => {
  wanted = null;
  reading = reading.then(() => {
    wanted = path;
    process.send?.(reads);
    return path === null ? undefined : read(path);
  });
});
