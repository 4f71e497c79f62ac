/** Exposes a disk to Linux as a file. Implements the subset of FUSE (linux/fuse.h, 7.31) that a loop device uses. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeSync } from 'node:fs';
import { type FileHandle, open, writeFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { CachedDisk } from './cached-disk.ts';

/** The disk is sparse: only written sectors use memory. */
const DISK_BYTES: bigint = 2n ** 30n;

/** A flush takes time, as on a real disk, so that the power can fail during it. */
const FLUSH_MS = 1;

const OPCODES = { getattr: 3, open: 14, read: 15, write: 16, release: 18, fsync: 20, flush: 25, init: 26 } as const;

/** FORGET, INTERRUPT and BATCH_FORGET take no response. */
const NO_RESPONSE_OPCODES: readonly number[] = [2, 36, 42];

const REQUEST_HEAD_BYTES = 40;
const WRITE_HEAD_BYTES = 40;
const WRITE_BYTES_MAX: number = 128 * 1024;
const BIG_WRITES = 0x20;
const DIRECT_IO = 1;
const ENOSYS = 38;

/** Creates a file at `path` and serves it until it is unmounted. This process must never block on that file. */
export async function mountAsFile(disk: CachedDisk, path: string): Promise<void> {
  await writeFile(path, '');
  const device = await open('/dev/fuse', 'r+');
  const args = ['-i', '-t', 'fuse', '-o', 'fd=3,rootmode=100000,user_id=0,group_id=0', 'zlayer-disk', path];
  const [code] = await once(spawn('mount', args, { stdio: ['ignore', 'inherit', 'inherit', device.fd] }), 'exit');
  if (code !== 0) {
    throw new Error(`cannot mount ${path}: this requires root and FUSE support in the kernel`);
  }
  void serve(disk, device);
}

async function serve(disk: CachedDisk, device: FileHandle): Promise<void> {
  const buffer = Buffer.alloc(2 * WRITE_BYTES_MAX);
  // Reading fails once the file is unmounted.
  const next = () => device.read(buffer, 0, buffer.byteLength, null).catch(() => null);
  for (let read = await next(); read !== null; read = await next()) {
    const opcode = buffer.readUInt32LE(4);
    if (!NO_RESPONSE_OPCODES.includes(opcode)) {
      const body = await handleRequest(disk, opcode, buffer.subarray(REQUEST_HEAD_BYTES, read.bytesRead));
      const head = fields(16, { 0: 16 + (body?.byteLength ?? 0), 8: buffer.readBigUInt64LE(8) });
      head.writeInt32LE(body === null ? -ENOSYS : 0, 4);
      respond(device, Buffer.concat(body === null ? [head] : [head, body]));
    }
  }
  await device.close();
}

function respond(device: FileHandle, response: Buffer): void {
  try {
    writeSync(device.fd, response);
  } catch (error) {
    // The kernel has dropped the request, as it does when the file is unmounted.
    if (Object(error).code !== 'ENOENT') {
      throw error;
    }
  }
}

/** Returns the response body, or `null` if the operation is not implemented. */
async function handleRequest(disk: CachedDisk, opcode: number, request: Buffer): Promise<Uint8Array | null> {
  switch (opcode) {
    case OPCODES.init:
      return fields(64, { 0: 7, 4: 31, 12: BIG_WRITES, 20: WRITE_BYTES_MAX });
    case OPCODES.getattr:
      // Inode, size, mode and links.
      return fields(104, { 16: 1n, 24: DISK_BYTES, 76: 0o100_600, 80: 1 });
    case OPCODES.open:
      return fields(16, { 8: DIRECT_IO });
    case OPCODES.read:
      return disk.read(Number(request.readBigUInt64LE(8)), request.readUInt32LE(16));
    case OPCODES.write:
      disk.write(Number(request.readBigUInt64LE(8)), request.subarray(WRITE_HEAD_BYTES));
      return fields(8, { 0: request.readUInt32LE(16) });
    case OPCODES.fsync:
      await sleep(FLUSH_MS);
      disk.flush();
      return new Uint8Array();
    case OPCODES.flush:
    case OPCODES.release:
      return new Uint8Array();
    default:
      return null;
  }
}

/** Builds a zero-filled struct with the given values at their offsets. A number is a u32, a bigint a u64. */
function fields(length: number, values: Readonly<Record<number, number | bigint>>): Buffer {
  const bytes = Buffer.alloc(length);
  for (const [offset, value] of Object.entries(values)) {
    if (typeof value === 'bigint') {
      bytes.writeBigUInt64LE(value, Number(offset));
    } else {
      bytes.writeUInt32LE(value, Number(offset));
    }
  }
  return bytes;
}
