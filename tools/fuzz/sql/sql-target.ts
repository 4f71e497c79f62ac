/**
 * Runs random SQL on three nodes and on plain SQLite files, and compares them.
 *
 * Several lanes write at once, so that they share commits, and so that batches lose and are undone. The seed fixes the
 * statements, but not the timing. A unit that is skipped because of another lane changes the rest of its own lane.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { openDatabase } from 'zlayer-sqlite';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import type { Count, FrameCounts, FuzzTarget } from '../run/target.ts';
import { Lane } from './lane.ts';
import { LIMIT_MS, type Node } from './node-calls.ts';
import { FIRST_TABLE } from './plain-file.ts';

const NODE_IDS = [1, 2, 3];
const LANE_COUNT = 6;
const ROUND_COUNT = 6;

/** One node is restarted before this round. */
const RESTART_ROUND = 4;

interface Addresses {
  readonly peers: readonly string[];
  readonly remote: readonly string[];
}

export const target: FuzzTarget = {
  async prepare() {
    const addresses = { peers: await freeAddresses(NODE_IDS.length), remote: await freeAddresses(NODE_IDS.length) };
    return (random, count) => runFrame(addresses, random, count);
  },
};

async function runFrame(addresses: Addresses, random: SeededRandom, count: Count): Promise<FrameCounts> {
  const directory = temporaryDirectory();
  const open = (id: number): Promise<Node> => openNode(id, addresses, directory);
  const nodes = await Promise.all(NODE_IDS.map(open));
  const closeNodes = () => Promise.all(nodes.map(({ database }) => database.close()));
  const lanes = Array.from(
    { length: LANE_COUNT },
    (_, at) => new Lane({ nodes, directory, count }, at, random.fork(at)),
  );
  try {
    await nodes[0]?.database.exec(FIRST_TABLE);
    for (let round = 0; round < ROUND_COUNT; round += 1) {
      if (round === RESTART_ROUND) {
        const id = random.pick(NODE_IDS);
        await nodes[id - 1]?.database.close();
        nodes[id - 1] = await open(id);
      }
      await runRound(nodes, lanes, round % 2 === 0);
    }
    await closeNodes();
    const hashes = NODE_IDS.map((id) => checkedHashOf(join(directory, `${id}`, 'db')));
    assert.equal(new Set(hashes).size, 1, `the files of the nodes differ: ${hashes}`);
    count('frames', 1);
    const sumOf = (name: keyof FrameCounts): number => lanes.reduce((sum, { counts }) => sum + counts[name], 0);
    return { accepted: sumOf('accepted'), rejected: sumOf('rejected') };
  } finally {
    await closeNodes();
    for (const lane of lanes) {
      lane.close();
    }
    rmSync(directory, { recursive: true });
  }
}

async function runRound(nodes: readonly Node[], lanes: readonly Lane[], changesSchema: boolean): Promise<void> {
  // A node records changes by table only while it has a watcher.
  const watches = changesSchema ? [] : nodes.map(({ database }) => database.watch(['first']));
  const rounds = lanes.map((lane) => lane.runRound(changesSchema));
  // Even after a difference, the other lanes must end before their nodes are closed.
  await Promise.allSettled(rounds);
  await Promise.all(watches.map((watch) => watch.return()));
  await Promise.all(rounds);
}

async function openNode(id: number, { peers, remote }: Addresses, directory: string): Promise<Node> {
  const remoteAddress = remote[id - 1] ?? '';
  const database = await openDatabase({
    id,
    address: peers[id - 1] ?? '',
    peers,
    directory: join(directory, `${id}`),
    logger: SILENT_LOGGER,
    remote: { address: remoteAddress, statementLimitMs: LIMIT_MS, idleLimitMs: LIMIT_MS, transactionLimitMs: LIMIT_MS },
    config: REAL_TIME_CONFIG,
  });
  return { database, remoteAddress };
}

/** Checks the integrity of a closed node's file. Returns its hash after the checkpoint that `close` makes. */
function checkedHashOf(path: string): string {
  const database = new DatabaseSync(path);
  const problems = database.prepare('PRAGMA integrity_check').all().flatMap(Object.values);
  database.close();
  assert.deepEqual(problems, ['ok']);
  return createHash('sha256').update(readFileSync(path)).digest('hex');
}
