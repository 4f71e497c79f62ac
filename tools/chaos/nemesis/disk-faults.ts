/** Fills disks. The node must stop, and must restart with all acknowledged data once space is freed. */
import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { Cluster, Member } from '../cluster/cluster.ts';
import { claimVictims, type Nemesis, names } from './nemesis.ts';
import { endAll } from './process-faults.ts';

const FILLER = 'filler';
const BLOCK_BYTES = [1024 * 1024, 4096, 1];

/** How long to wait for the node to stop. Without a quorum, it may not write for a while. */
const NOTICE_MS = 8000;
const POLL_MS = 20;

export const diskFull: Nemesis = async (fault, { cluster }) => {
  const victims = await claimVictims(cluster, fault);
  if (victims.length === 0) {
    return null;
  }
  for (const victim of victims) {
    victim.isStopExpected = true;
  }
  await Promise.all(victims.map((victim) => fill(fillerOf(cluster, victim))));
  await Promise.all(victims.map(untilStopped));
  const stopped = victims.filter((victim) => victim.stopped !== null);
  const others = victims.filter((victim) => victim.stopped === null);
  const outcome = [
    stopped.length === 0 ? '' : `${names(stopped)} stopped`,
    others.length === 0 ? '' : `${names(others)} kept running`,
  ].filter((part) => part !== '');
  return {
    what: `fill the disk of ${names(victims)}: ${outcome.join(', ')}`,
    end: () => endAll(victims, (victim) => freeSpaceAndRestart(cluster, victim)),
  };
};

/** Recovers the node as an operator would. */
async function freeSpaceAndRestart(cluster: Cluster, victim: Member): Promise<void> {
  await rm(fillerOf(cluster, victim), { force: true });
  await cluster.kill(victim);
  await cluster.start(victim);
}

function fillerOf(cluster: Cluster, { slot }: Member): string {
  return join(cluster.slotDirectory(slot), FILLER);
}

/** Writes to the file until not even one more byte fits on the disk. */
async function fill(path: string): Promise<void> {
  const file = await open(path, 'w');
  try {
    for (const bytes of BLOCK_BYTES) {
      const block = Buffer.alloc(bytes);
      while (await tryWrite(file, block)) {}
    }
  } finally {
    await file.close();
  }
}

async function tryWrite(file: Awaited<ReturnType<typeof open>>, block: Buffer): Promise<boolean> {
  try {
    const { bytesWritten } = await file.write(block);
    return bytesWritten === block.byteLength;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOSPC') {
      return false;
    }
    throw error;
  }
}

export async function untilStopped(victim: Member): Promise<void> {
  const deadlineMs = performance.now() + NOTICE_MS;
  while (victim.isUp && performance.now() < deadlineMs) {
    await delay(POLL_MS);
  }
}
