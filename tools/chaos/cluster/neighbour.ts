/** Exhausts what an application shares with the node in its process. It uses no CPU, which would slow the other nodes too. */
import { execFileSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, read, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';

/** More than the thread pool runs at a time. */
const JOB_COUNT = 32;

export async function occupy(variant: string, holdMs: number): Promise<void> {
  if (variant === 'event-loop') {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, holdMs);
  } else {
    await (variant === 'pool' ? fillThreadPool(holdMs) : stallLookups(holdMs));
  }
}

/** Each job waits for one byte from a pipe. */
async function fillThreadPool(holdMs: number): Promise<void> {
  const folder = mkdtempSync(join(tmpdir(), 'zlayer-pipe-'));
  execFileSync('mkfifo', [join(folder, 'pipe')]);
  const pipe = openSync(join(folder, 'pipe'), 'r+');
  rmSync(folder, { recursive: true });
  const jobs = Array.from({ length: JOB_COUNT }, () => promisify(read)(pipe, Buffer.alloc(1), 0, 1, null));
  await delay(holdMs);
  writeSync(pipe, Buffer.alloc(JOB_COUNT));
  await Promise.all(jobs);
  closeSync(pipe);
}

/** Runs a name server that never answers, in the node's own network namespace. Without it, lookups fail at once. */
async function stallLookups(holdMs: number): Promise<void> {
  const server = createSocket({ type: 'udp4', reuseAddr: true }).bind(53, '127.0.0.1');
  await once(server, 'listening');
  const isAsked = once(server, 'message').then(() => true);
  const lookups = Promise.allSettled(Array.from({ length: JOB_COUNT }, () => lookup('partner.example')));
  await delay(holdMs);
  const hasStalled = await Promise.race([isAsked, lookups.then(() => false)]);
  server.close();
  await lookups;
  if (!hasStalled) {
    throw new Error('the lookups did not reach the name server on loopback');
  }
}
