/** Loses all disks and restores every second: `npm run disaster -w zlayer-sqlite -- --kills 5 --s3`. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { createClient } from '@libsql/client/http';
import { program } from 'commander';
import { systemClock } from 'zlayer-consensus/toolkit';
import { Random } from '../../../../test/support/random.ts';
import { until } from '../../../../test/support/until.ts';
import { integer } from '../../../../tools/shared/command.ts';
import { type BackupStore, listBackups, recoverDatabase } from '../../src/index.ts';
import { IDS, Processes } from '../remote/processes.ts';
import { BANK_CONFIG, Bank, SCHEMA, WRONG_BALANCES } from '../remote/run-bank.ts';
import { withLocation } from './seaweedfs.ts';
import { storeAt } from './store-option.ts';
import { untilStored } from './support.ts';

const TRANSFERS = 'SELECT id FROM transfer ORDER BY rowid';
/** The log time is estimated from the clocks of several processes, each rounded to a millisecond. */
const CLOCK_ERROR_MS = 2;

const { kills, seed, s3 } = program
  .description('Kills leaders during a backup, deletes all disks, and checks the restore of every second.')
  .option('--kills <n>', 'number of leaders to kill', integer({ min: 0 }), 5)
  .option('--seed <n>', 'seed of the transfers', integer({ min: 0 }), 1)
  .option('--s3', 'back up to SeaweedFS instead of a directory', false)
  .parse()
  .opts<{ kills: number; seed: number; s3: boolean }>();
const scratch = mkdtempSync(join(tmpdir(), 'zlayer-disaster-'));

/** Ends by killing all nodes during the transfers. `Processes.with` then deletes their directories. */
function runUntilDisaster(location: string): Promise<{ readonly bank: Bank; readonly disasterMs: number }> {
  const config = { ...BANK_CONFIG, snapshotLogsSinceLast: 200 };
  const backup = { store: location, snapshotIntervalMs: 10_000 };
  return Processes.with({ config, backup, migrations: { '001': SCHEMA } }, async (processes) => {
    await untilStored(await storeAt(location), 1);
    const bank = new Bank(new Random(seed), (id) => processes.urlOf(id));
    let disasterMs = 0;
    await bank.whileTransferring(async () => {
      for (let killed = 0; killed < kills; ) {
        await bank.awaitTransfers();
        const leader = await processes.findLeader();
        if (leader !== undefined) {
          await processes.kill(leader);
          await bank.awaitTransfers();
          await processes.start(leader);
          killed += 1;
        }
      }
      const endMs = systemClock.wallMs() + 3000;
      await until(() => systemClock.wallMs() >= endMs);
      disasterMs = systemClock.wallMs();
      await Promise.all(IDS.map((id) => processes.kill(id)));
    });
    return { bank, disasterMs };
  });
}

/** Returns the transfers in the order in which they were committed. */
async function restore(store: string | BackupStore, timeMs: number): Promise<number[]> {
  const to = join(scratch, `${timeMs}`);
  await recoverDatabase({ store, to, time: new Date(timeMs) });
  const file = new DatabaseSync(to);
  try {
    assert.equal(file.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
    assert.deepEqual(file.prepare(WRONG_BALANCES).all(), []);
    return Array.from(file.prepare(TRANSFERS).all(), ({ id }) => Number(id));
  } finally {
    file.close();
  }
}

async function main(location: string): Promise<object> {
  const { bank, disasterMs } = await runUntilDisaster(location);
  const store = await storeAt(location);
  const [range, ...others] = await listBackups(store);
  assert.ok(range !== undefined && others.length === 0, 'the backup has a gap');
  const [fromMs, toMs] = [range.from.time.getTime(), range.to.time.getTime()];
  const history = await restore(store, toMs);
  const counts = new Map<number, number>();
  for (let timeMs = 1000 * Math.ceil(fromMs / 1000); timeMs < toMs; timeMs += 1000) {
    const ids = await restore(store, timeMs);
    assert.deepEqual(ids, history.slice(0, ids.length));
    const found = new Set(ids);
    for (const [id, { beganMs, acknowledgedMs }] of bank.times.entries()) {
      const isRight = found.has(id) ? beganMs <= timeMs + CLOCK_ERROR_MS : acknowledgedMs >= timeMs - CLOCK_ERROR_MS;
      assert.ok(isRight, `as of ${timeMs}, transfer ${id} (${beganMs} to ${acknowledgedMs}): ${found.has(id)}`);
    }
    counts.set(timeMs, ids.length);
  }
  const chosenMs = [...counts.keys()][new Random(seed).below(counts.size)] ?? toMs;
  const options = { config: BANK_CONFIG, from: join(scratch, `${chosenMs}`), backup: { store: location } };
  await Processes.with(options, async (processes) => {
    for (const id of IDS) {
      const { rows } = await createClient({ url: processes.urlOf(id) }).execute(TRANSFERS);
      assert.deepEqual(
        rows.map((row) => row[0]),
        history.slice(0, counts.get(chosenMs)),
      );
    }
  });
  const newCluster = { asOf: new Date(chosenMs), transfers: counts.get(chosenMs) };
  return { kills, transfers: history.length, secondsChecked: counts.size, lostMs: disasterMs - toMs, newCluster };
}

try {
  console.log(await withLocation(s3, main));
} finally {
  rmSync(scratch, { recursive: true });
}
