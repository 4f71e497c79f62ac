/**
 * Two nodes write concurrently through an in-memory log, also in transactions that stay open for several steps. After
 * each step, one node's files are copied as a crash or power failure would leave them. A node started on that copy must
 * need no entry from before its last snapshot, and must end up byte-identical to a node that only applied the log.
 */

import assert from 'node:assert/strict';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { msgpackCodec } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { Random } from '../../../../test/support/random.ts';
import { PAGE_BYTES } from '../../src/file/database-file.ts';
import { FRAME_HEADER_BYTES } from '../../src/file/wal-format.ts';
import type { OpenTransaction } from '../../src/replica/open-transaction.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { type Copied, crash, readSalt } from '../model/crash.ts';
import { applyEntries } from '../support/steps.ts';

const CODEC = msgpackCodec<Uint8Array, ApplyOutcome>();
const POINTS_PER_SEED = 200;

interface Node {
  readonly path: string;
  readonly machine: SqliteStateMachine;
  snapshotIndex: number;
  synced: Copied;
  /** An async transaction that a later step ends. */
  open: OpenTransaction | null;
}

/** Resolves with the number of points at which the node had an async transaction open. */
export async function runCrashPoints(firstSeed: number, points: number): Promise<number> {
  let openCount = 0;
  for (let [seed, left] = [firstSeed, points]; left > 0; seed += 1, left -= POINTS_PER_SEED) {
    const root = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-crash-'));
    const [random, log] = [new Random(seed), [] as Entry[]];
    const nodes = await Promise.all([start(join(root, 'a'), log), start(join(root, 'b'), log)]);
    const witness = await start(join(root, 'witness'), log);
    try {
      for (let point = 0; point < Math.min(left, POINTS_PER_SEED); point += 1) {
        const node = random.pick(nodes);
        const begins = point % 10 === 0 && nodes.every(({ open }) => open === null);
        await (begins ? leaveOpen(random, node, { nodes, log }) : step(random, node, log));
        openCount += Number(node.open !== null);
        await checkCrash(random, node, { witness, log });
      }
    } catch (cause) {
      throw new Error(`failed with --seed ${seed}`, { cause });
    } finally {
      await Promise.all([...nodes, witness].map(({ machine }) => machine.close()));
      rmSync(root, { recursive: true });
    }
  }
  return openCount;
}

async function start(path: string, log: Entry[]): Promise<Node> {
  const machine = new SqliteStateMachine(path);
  machine.connect({
    async propose(batch) {
      const logId = { term: 1, index: log.length + 1 };
      log.push({ logId, count: 1, kind: 'normal', timeMs: 0, payload: CODEC.encodeRequest(batch), membership: null });
      return 'duplicate';
    },
  });
  await machine.open({ nodeId: 1, clusterName: 'a', instanceId: 'a', clusterId: 'a' });
  return { path, machine, snapshotIndex: 0, synced: { salt: '', frames: 0 }, open: null };
}

async function step(random: Random, node: Node, log: readonly Entry[]): Promise<void> {
  const { machine, path } = node;
  if (random.once(2)) {
    const text = randomChange(random);
    machine.transaction((writer) => writer.exec(text)).catch(assertExpected);
  }
  if (node.open !== null && random.once(2)) {
    endOpen(node, random.once(2)).catch(assertExpected);
  }
  applyEntries(machine, log.slice(indexOf(node), indexOf(node) + random.below(6)));
  await setImmediate();
  if (random.once(8)) {
    machine.persist();
    node.snapshotIndex = indexOf(node);
    node.synced = { salt: readSalt(path), frames: framesOf(node) };
  }
}

/** Some transactions are still pending when the node is closed, and nothing renews the write lease. */
function assertExpected({ code }: { readonly code: string }): void {
  assert.match(code, /STOPPED|INDETERMINATE|TIMEOUT/);
}

function randomChange(random: Random): string {
  return `CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY, body);
    REPLACE INTO item VALUES (${random.below(5)}, randomblob(${random.below(30_000)})); PRAGMA incremental_vacuum`;
}

/** Applies the log on all nodes until `node` has opened a transaction, and makes a change in it. */
async function leaveOpen(
  random: Random,
  node: Node,
  { nodes, log }: { readonly nodes: readonly Node[]; readonly log: readonly Entry[] },
): Promise<void> {
  const opening = node.machine.openTransaction(3_600_000, {});
  while (node.open === null) {
    for (const each of nodes) {
      applyEntries(each.machine, log.slice(indexOf(each)));
    }
    node.open = await Promise.race([opening, setImmediate(null)]);
  }
  // The small cache makes SQLite write uncommitted pages to the WAL.
  node.open.writer.exec(`PRAGMA cache_size = 2; ${randomChange(random)}; PRAGMA cache_size = 2000`);
}

async function endOpen(node: Node, commits: boolean): Promise<void> {
  const { open } = node;
  node.open = null;
  await (commits ? open?.commit().done : open?.rollBack());
}

async function checkCrash(
  random: Random,
  node: Node,
  { witness, log }: { readonly witness: Node; readonly log: readonly Entry[] },
): Promise<void> {
  const [from, to, isPowerCut] = [node.path, `${node.path}-crashed`, !random.once(4)];
  // The crashed node's last proposals may never have reached the log.
  const arrived = log.slice(0, Math.max(indexOf(node), indexOf(witness)));
  crash(random, {
    from,
    to,
    pageBytes: PAGE_BYTES,
    frameCount: framesOf(node),
    copied: node.synced,
    isPowerCut,
    tearsPages: false,
  });
  copyFileSync(`${from}-node`, `${to}-node`);
  const restarted = await start(to, []);
  assert.ok(indexOf(restarted) >= node.snapshotIndex, 'the node needs compacted entries');
  for (const each of [restarted, witness]) {
    applyEntries(each.machine, arrived.slice(indexOf(each)));
  }
  assert.equal(restarted.machine.condition, 'valid');
  await restarted.machine.close();
  assert.ok(readFileSync(to).equals(witness.machine.readPages(1, Number.POSITIVE_INFINITY)), 'the files differ');
}

function indexOf({ machine }: Node): number {
  return machine.applied().lastApplied.index;
}

function framesOf({ path }: Node): number {
  return Math.floor(statSync(`${path}-wal`).size / (FRAME_HEADER_BYTES + PAGE_BYTES));
}
