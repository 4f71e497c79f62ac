/**
 * Inserts of 200 bytes into a table with an index, and linearizable reads by key, on three processes:
 * `npm run bench -- sqlite --callers leader,follower,all --seconds 1`.
 */

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { program } from 'commander';
import { decimal } from '../../shared/command.ts';
import { freeAddresses } from '../../shared/free-addresses.ts';
import type { Load } from './sqlite-process.ts';

const WARM_UP_MS = 300;

const values = program
  .description('Benchmarks inserts and linearizable reads on three processes.')
  .option('--callers <list>', 'comma-separated nodes that issue the calls: leader, follower, all', 'leader')
  .option('--seconds <n>', 'duration of each load', decimal({ min: 0.01 }), 1)
  .parse()
  .opts<{ callers: string; seconds: number }>();
const root = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-bench-'));
const peers = await freeAddresses(3);
const nodes = peers.map((address, index) => {
  const options = { id: index + 1, address, peers, directory: join(root, `${index + 1}`) };
  return fork(new URL('sqlite-process.ts', import.meta.url), [JSON.stringify(options)]);
});
const targets = { leader: nodes.slice(0, 1), follower: nodes.slice(1, 2), all: nodes };

/** Returns the operations per second of each node. `inFlight` is divided among the nodes. */
function measure(callers: readonly ChildProcess[], load: Load): Promise<number[]> {
  const measureNode = async (node: ChildProcess): Promise<number> => {
    node.send({ ...load, inFlight: Math.ceil(load.inFlight / callers.length) });
    return Math.round((await once(node, 'message'))[0]);
  };
  return Promise.all(callers.map(measureNode));
}

try {
  await Promise.all(nodes.map((node) => once(node, 'message')));
  for (const kind of ['write', 'read'] as const) {
    for (const inFlight of [1, 16, 64, 256]) {
      for (const [target, callers] of Object.entries(targets).filter(([name]) => values.callers.includes(name))) {
        await measure(callers, { kind, inFlight, durationMs: WARM_UP_MS });
        const rates = await measure(callers, { kind, inFlight, durationMs: 1000 * values.seconds });
        console.log(`${kind} on ${target}, ${inFlight} in flight: ${rates.join(' + ')} /s`);
      }
    }
  }
} finally {
  for (const node of nodes.filter(({ connected }) => connected)) {
    node.disconnect();
    await once(node, 'exit');
  }
  rmSync(root, { recursive: true });
}
