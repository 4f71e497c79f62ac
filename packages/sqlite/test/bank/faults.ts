/** What is done to the files of the bank besides killing their nodes. */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Random } from '../../../../test/support/random.ts';
import { PAGE_BYTES } from '../../src/file/database-file.ts';
import { decodeFrameHead, FRAME_HEADER_BYTES, frameOffset } from '../../src/file/wal-format.ts';
import { tearTail } from '../model/crash.ts';

/** As a power cut: the log ends, or goes on with other bytes, anywhere behind what may have been synced. */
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
    // A snapshot syncs the log while the position names its group, and a checkpoint before it copies a page.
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

/** The `sqlite3` program reads the sum, and tries to make money. Resolves with what came of it. */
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
