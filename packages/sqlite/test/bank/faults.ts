/** File-level faults for the bank workload. */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Random } from '../../../../test/support/random.ts';
import { PAGE_BYTES } from '../../src/file/database-file.ts';
import { decodeFrameHead, FRAME_HEADER_BYTES, frameOffset } from '../../src/file/wal-format.ts';
import { tearTail } from '../model/crash.ts';

/**
 * Simulates a power failure: truncates or garbles the WAL at a random offset after the part that may have been synced.
 */
export function tearLog(random: Random, path: string): boolean {
  if (!existsSync(`${path}-wal`)) {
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

/** Runs the `sqlite3` program to read the total and try to change balances. Resolves with a summary of the outcome. */
export async function attemptForeignWrite(path: string): Promise<string> {
  const commands = [
    '.timeout 10000',
    'SELECT sum(balance) FROM account',
    '.timeout 0',
    'UPDATE account SET balance = balance + 1',
  ];
  const { stdout, stderr } = await promisify(execFile)('sqlite3', [path, ...commands]).catch((failure) => failure);
  const write = stderr === '' ? 'wrote' : stderr.trim();
  return `sqlite3 read ${stdout.trim()}: ${write}`;
}
