/** Simulates a crash by copying the database and its WAL, without the index, in a state that the disk could be in. */
import { copyFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import type { Random } from '../../../../test/support/random.ts';
import { decodeFrameHead, FRAME_HEADER_BYTES, frameOffset, WAL_HEADER_BYTES } from '../../src/file/wal-format.ts';

/** How much of the WAL has been checkpointed, and therefore synced. */
export interface Copied {
  /** Identifies the WAL. `frames` is meaningless once the salt has changed. */
  readonly salt: string;
  readonly frames: number;
}

/** Returns the salt of the WAL on disk, or an empty string if there is no WAL. */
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
  /** Number of committed frames. */
  readonly frameCount: number;
  readonly copied: Copied;
  /** If true, unsynced data may be lost. */
  readonly isPowerCut: boolean;
  /** False if the frames were only synced, not checkpointed. Default: true. */
  readonly tearsPages?: boolean;
}

/** Copies the files. After a power failure, the WAL is truncated or garbled from a random unsynced offset. */
export function crash(random: Random, options: Crash): void {
  const { from, to, pageBytes, frameCount, copied, isPowerCut, tearsPages = true } = options;
  copyFileSync(from, to);
  // The hashes are not synced, so a power failure may lose them.
  if (existsSync(`${from}-checksums`) && !(isPowerCut && random.once(2))) {
    copyFileSync(`${from}-checksums`, `${to}-checksums`);
  }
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
  // An open transaction may have restarted the WAL.
  const endBytes = Math.min(wal.byteLength, frameOffset(frameCount + 1, pageBytes));
  const cut = syncedBytes + random.below(endBytes - syncedBytes + 1);
  writeFileSync(`${to}-wal`, tearTail(random, wal, cut));
}

/** An interrupted checkpoint may leave garbage in the pages that it was copying. The WAL still has all of them. */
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

/** Returns the WAL up to `cut`, followed by nothing, by zeros, or by bytes from elsewhere in it. */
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
