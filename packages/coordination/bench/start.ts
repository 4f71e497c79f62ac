/** Measures the restart time of a node with a million keys on disk. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Coordination, startCoordination } from 'zlayer-coordination';
import { print, timeMs } from './figures.ts';

const KEYS = 1_000_000;
const KEYS_PER_REQUEST = 100;
const VALUE = Buffer.alloc(1024, 'value');
const ADDRESS = '127.0.0.1:9001';

export async function measureStart(): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-start-'));
  const start = (): Promise<Coordination> =>
    startCoordination({ id: 1, address: ADDRESS, peers: [ADDRESS], directory });
  try {
    const first = await start();
    for (let number = 0; number < KEYS; number += KEYS_PER_REQUEST) {
      await putSome(first, number);
    }
    await first.shutdown();
    let again = first;
    const startMs = await timeMs(async () => {
      again = await start();
      await again.get('0');
    });
    print(`restart with ${KEYS} keys of 1 KiB, until the first read`, `${startMs.toFixed(0)} ms`, '< 2000 ms');
    await again.shutdown();
  } finally {
    rmSync(directory, { recursive: true });
  }
}

async function putSome(keys: Coordination, first: number): Promise<void> {
  const success = Array.from({ length: KEYS_PER_REQUEST }, (_, offset) => {
    return { type: 'put', key: Buffer.from(`${first + offset}`), value: VALUE } as const;
  });
  await keys.txn({ compare: [], success, failure: [] });
}
