/** The benefit and the cost of a host's consensus thread: `npm run bench:isolation -w zlayer-sqlite`. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { program } from 'commander';
import { integer } from '../../../../tools/shared/command.ts';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { NodeProcess } from '../../../../tools/shared/node-process.ts';
import { percentile } from '../../../../tools/shared/percentile.ts';
import { formatTable } from '../../../../tools/shared/table.ts';

const BLOCK_MS = 5000;
const WRITE_MS = 2000;

type Figures = Record<string, number>;
type Ask = (id: number, ...message: (string | number)[]) => Promise<{ longestMs: number; perSecond: number }>;

const { rounds } = program
  .description('Writes to one tenant while statements of another block hosts, with and without consensus threads.')
  .option('--rounds <n>', 'number of alternating rounds', integer({ min: 1 }), 3)
  .parse()
  .opts<{ rounds: number }>();

async function measure(ask: Ask): Promise<Figures> {
  /** Host 3 writes to a database that host 1 leads. */
  const write = async (durationMs: number, callerCount: number, blocked: readonly number[] = []) => {
    await ask(1, 'lead', 'slow');
    await ask(1, 'lead', 'other');
    const writing = ask(3, 'write', 'other', durationMs, callerCount);
    await Promise.all([writing, ...blocked.map((id) => ask(id, 'block', 'slow', BLOCK_MS))]);
    return await writing;
  };
  // Warms up the code.
  await write(WRITE_MS, 64);
  return {
    'writes/s, 1 in flight': (await write(WRITE_MS, 1)).perSecond,
    'writes/s, 64 in flight': (await write(WRITE_MS, 64)).perSecond,
    'slowest write in ms, no host blocked': (await write(BLOCK_MS, 1)).longestMs,
    'slowest write in ms, leader blocked': (await write(BLOCK_MS, 1, [1])).longestMs,
    'slowest write in ms, both other hosts blocked': (await write(BLOCK_MS, 1, [1, 2])).longestMs,
  };
}

async function runRound(hasThread: boolean): Promise<Figures> {
  const root = mkdtempSync(join(tmpdir(), 'zlayer-isolation-'));
  const peers = await freeAddresses(3);
  const hosts = peers.map((address, index) => {
    const options = { id: index + 1, address, peers, directory: join(root, String(index)), hasThread };
    const text = JSON.stringify({ ...options, config: { proposeTimeoutMs: 60_000 } });
    return new NodeProcess(null, [new URL('isolation-process.ts', import.meta.url), text]);
  });
  try {
    await Promise.all(hosts.map((host) => host.nextMessage()));
    return await measure((id, ...message) => {
      const host = hosts[id - 1] ?? assert.fail(`there is no host ${id}`);
      host.send(message);
      return host.nextMessage();
    });
  } finally {
    await Promise.all(hosts.map((host) => host.kill()));
    rmSync(root, { recursive: true });
  }
}

const [withThread, without]: [Figures[], Figures[]] = [[], []];
for (let round = 0; round < rounds; round += 1) {
  withThread.push(await runRound(true));
  without.push(await runRound(false));
}
const rows = Object.keys(without[0] ?? {}).map((name) => {
  const medianOf = (all: Figures[]): number =>
    percentile(
      all.map((figures) => figures[name] ?? Number.NaN).sort((x, y) => x - y),
      0.5,
    );
  const [a, b] = [medianOf(withThread), medianOf(without)];
  return [name, a.toFixed(0), b.toFixed(0), (a / b).toFixed(2)];
});
console.log(formatTable([['', 'with a thread', 'without', 'ratio'], ...rows]));
