/** What a crash leaves of a database: copies of its file and log, without the index, as a disk may have them. */
import { copyFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import type { Random } from '../../../../test/support/random.ts';
import { decodeFrameHead, FRAME_HEADER_BYTES, frameOffset, WAL_HEADER_BYTES } from '../../src/file/wal-format.ts';

/** Up to where the log was copied into the file by checkpoints, each of which syncs what it copies. */
export interface Copied {
  /** Names the log: frames of another one count for nothing. */
  readonly salt: string;
  readonly frames: number;
}

/** The salt of the log as it is on the disk; empty if there is no log. */
export function readSalt(path: string): string {
  if (!existsSync(`${path}-wal`)) {
    return '';
  }
  return readFileSync(`${path}-wal`).toString('hex', 16, 24);
}

export interface Crash {
  readonly from: string;
  readonly to: string;
  readonly pageBytes: number;
  /** Of the newest commit. */
  readonly frameCount: number;
  readonly copied: Copied;
  /** Whether the machine dies, too, and with it what the disk did not have. */
  readonly isPowerCut: boolean;
  /** `false` if the frames were only synced, by no checkpoint. Default `true`. */
  readonly tearsPages?: boolean;
}

/** Copies the files; after a power cut the log ends at any byte that was not synced, or goes on with other bytes. */
export function crash(random: Random, options: Crash): void {
  const { from, to, pageBytes, frameCount, copied, isPowerCut, tearsPages = true } = options;
  copyFileSync(from, to);
  if (!existsSync(`${from}-wal`)) {
    return;
  }
  const wal = readFileSync(`${from}-wal`);
  writeFileSync(`${to}-wal`, wal);
  if (!isPowerCut || wal.byteLength === 0) {
    return;
  }
  const isSameWal = wal.toString('hex', 16, 24) === copied.salt;
  const syncedBytes = isSameWal && copied.frames > 0 ? frameOffset(copied.frames + 1, pageBytes) : 0;
  tearCopiedPages(random, to, wal.subarray(0, tearsPages ? syncedBytes : 0), pageBytes);
  const cut = syncedBytes + random.below(frameOffset(frameCount + 1, pageBytes) - syncedBytes + 1);
  writeFileSync(`${to}-wal`, tearTail(random, wal, cut));
}

/** A checkpoint that did not end may have left anything in the pages that it copies: the log still has them all. */
function tearCopiedPages(random: Random, path: string, log: Uint8Array, pageBytes: number): void {
  const file = readFileSync(path);
  const frameBytes = FRAME_HEADER_BYTES + pageBytes;
  for (let at = WAL_HEADER_BYTES; at + frameBytes <= log.byteLength; at += frameBytes) {
    const start = (decodeFrameHead(log, at).pageNumber - 1) * pageBytes;
    if (random.once(3) && start < file.byteLength) {
      file.fill(random.below(256), start + random.below(pageBytes), start + pageBytes);
    }
  }
  writeFileSync(path, file);
}

/** The log up to `cut`, then its end, zeros, or bytes that were elsewhere in it. */
export function tearTail(random: Random, wal: Buffer, cut: number): Buffer {
  const head = wal.subarray(0, cut);
  const kind = random.below(3);
  if (kind === 0) {
    return head;
  }
  const rest = Buffer.alloc(wal.byteLength - cut);
  if (kind === 1) {
    wal.copy(rest, 0, random.below(cut + 1));
  }
  return Buffer.concat([head, rest]);
}
