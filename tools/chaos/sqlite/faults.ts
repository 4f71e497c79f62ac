/** The nemeses of the `sqlite` workload. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PAGE_BYTES } from '../../../packages/sqlite/src/file/database-file.ts';
import { decodeFrameHead, FRAME_HEADER_BYTES, frameOffset } from '../../../packages/sqlite/src/file/wal-format.ts';
import { tearTail } from '../../../packages/sqlite/test/model/crash.ts';
import { Random } from '../../../test/support/random.ts';
import { untilStopped } from '../nemesis/disk-faults.ts';
import { outcomeOf } from '../nemesis/membership-faults.ts';
import { claimVictims, type Nemesis, names } from '../nemesis/nemesis.ts';
import { endAll } from '../nemesis/process-faults.ts';
import { eventually } from '../support/failure.ts';
import { runProgram } from '../support/launch.ts';

const SERVE_MS = 10_000;

export const power: Nemesis = async (fault, { cluster }) => {
  const victims = await claimVictims(cluster, fault);
  const [first] = victims;
  if (first === undefined) {
    return null;
  }
  if (fault.variant === 'transaction') {
    first.isStopExpected = true;
    await outcomeOf(() => cluster.call(first, 'die-in-transaction', null));
    await untilStopped(first);
  }
  const when = first.isUp ? '' : ' in an async transaction';
  await Promise.all(victims.map((victim) => cluster.kill(victim)));
  const random = new Random(fault.atMs);
  const torn = victims.filter((victim) => tearLog(random, join(cluster.directoryOf(victim), 'db')));
  return {
    what: `kill -9 ${names(victims)}${when}, and tear the WAL of ${torn.length}`,
    end: () => endAll(victims, (victim) => cluster.start(victim)),
  };
};

/** Lets the `sqlite3` program read the total, and try to change the balances. */
export const foreign: Nemesis = async (fault, { cluster }) => {
  // A node repairs its file from another, so the previous victim must have done that.
  const serveAll = (): Promise<unknown> =>
    Promise.all(cluster.members.map((member) => cluster.call(member, 'serve', { timeoutMs: SERVE_MS })));
  const areAllServing = (await outcomeOf(() => eventually(serveAll, SERVE_MS))) === 'done';
  const [victim] = areAllServing ? await claimVictims(cluster, fault) : [];
  if (victim === undefined) {
    return null;
  }
  const isStopped = fault.variant === 'stopped';
  if (isStopped) {
    await cluster.kill(victim);
  }
  const read = ['.timeout 10000', 'SELECT sum(balance) FROM account'];
  const write = ['.timeout 0', 'UPDATE account SET balance = balance + 1'];
  const outcome = await outcomeOf(() =>
    runProgram('sqlite3', [join(cluster.directoryOf(victim), 'db'), ...read, ...write]),
  );
  return {
    what: `write to the file of the ${fault.variant} ${names([victim])}: ${outcome.split(': ').at(-1)}`,
    end: () => endAll([victim], async () => (isStopped ? await cluster.start(victim) : undefined)),
  };
};

/**
 * Simulates a power failure: truncates or garbles the WAL at a random offset after the part that may have been synced.
 */
function tearLog(random: Random, path: string): boolean {
  if (!existsSync(`${path}-wal`) || !existsSync(`${path}-node`)) {
    return false;
  }
  const [file, wal] = [readFileSync(path), readFileSync(`${path}-wal`)];
  const { batchId } = JSON.parse(readFileSync(`${path}-node`, 'utf8'));
  let syncedBytes = 0;
  let [isSaved, isCopied] = [true, false];
  for (let frame = 1; frameOffset(frame + 1, PAGE_BYTES) <= wal.byteLength; frame += 1) {
    const [at, end] = [frameOffset(frame, PAGE_BYTES), frameOffset(frame + 1, PAGE_BYTES)];
    const { pageNumber, pageCount } = decodeFrameHead(wal, at);
    const page = wal.subarray(at + FRAME_HEADER_BYTES, end);
    // A snapshot syncs the WAL while the position row names its batch. A checkpoint syncs it before copying a page.
    isSaved = page.includes('lastApplied') ? page.includes(batchId) : isSaved;
    isCopied ||= page.equals(file.subarray((pageNumber - 1) * PAGE_BYTES, pageNumber * PAGE_BYTES));
    if (pageCount > 0) {
      syncedBytes = isSaved || isCopied ? end : syncedBytes;
      isCopied = false;
    }
  }
  if (syncedBytes === wal.byteLength) {
    return false;
  }
  writeFileSync(`${path}-wal`, tearTail(random, wal, syncedBytes + random.below(wal.byteLength - syncedBytes)));
  return true;
}
