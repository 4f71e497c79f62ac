/** One of the three nodes of index-fill.ts. */
import { setTimeout as sleep } from 'node:timers/promises';
import { getHeapStatistics } from 'node:v8';
import { startNode } from 'zlayer-consensus';
import type { AppNode } from 'zlayer-consensus/app';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';
import { serveRpc } from '../../shared/rpc.ts';

/** The writes of one node in a period. Each is timed from when it was due. */
export interface Period {
  readonly latenciesMs: readonly number[];
  readonly failedCount: number;
  readonly heapMaxBytes: number;
  readonly cpuMs: number;
}

export type FillMethods = {
  readonly start: {
    readonly params: { id: number; peers: readonly string[]; directory: string; version: number };
    readonly result: null;
  };
  readonly insert: { readonly params: { from: number; count: number }; readonly result: null };
  /** Starts writes at a fixed rate. Half of them append a row, and half move one of the first `rows` in the index. */
  readonly load: { readonly params: { perSecond: number; rows: number }; readonly result: null };
  /** Ends the load, once its writes have completed. */
  readonly endLoad: { readonly params: null; readonly result: Period };
  readonly status: { readonly params: null; readonly result: { version: number; progress: string | null } };
  /** Resolves with the numbers of rows in the table and in the index. */
  readonly count: { readonly params: null; readonly result: readonly number[] };
  readonly stop: { readonly params: null; readonly result: null };
};

interface Entry {
  account: string;
  number: number;
  atMs: number;
  cents: number;
  reference: string;
}

const LONG = { timeoutMs: 120_000 };
const ACCOUNT_ROWS = 1000;

const keyOf = (row: number) => ({ account: `account-${Math.floor(row / ACCOUNT_ROWS)}`, number: row % ACCOUNT_ROWS });
/** The references have no relation to the order of the keys, which is the worst case for the index's pages. */
const referenceOf = (seed: number): string => `${(Math.imul(seed, 0x9e37_79b1) >>> 0).toString(16)}-${seed}`;

function release(version: number) {
  const plain = table<Entry>().key('account', 'number');
  const indexed = plain.unique('reference', ['reference'], { sinceVersion: 2 });
  // Safe: `count` is called only in the second release.
  const { command, query, define } = tableBuilder({ entries: version === 1 ? (plain as typeof indexed) : indexed });
  const insert = command({
    run(db, { from, count }: { from: number; count: number }, { timeMs }) {
      for (let row = from; row < from + count; row += 1) {
        db.entries.insert({ ...keyOf(row), atMs: timeMs, cents: row % 9999, reference: referenceOf(row) });
      }
    },
  });
  const append = command({
    run(db, _input: null, { logId: { index }, timeMs }) {
      db.entries.insert({ account: 'new', number: index, atMs: timeMs, cents: 1, reference: referenceOf(-index) });
    },
  });
  const move = command({
    run(db, row: number, { logId }) {
      db.entries.update(keyOf(row), (entry) => {
        entry.reference = referenceOf(-logId.index);
      });
    },
  });
  const count = query({ run: ({ entries }) => [entries.count(), entries.by.reference.count()] });
  return define({ commands: { insert, append, move }, queries: { count }, versions: { min: 1, max: version } });
}

let node: AppNode<ReturnType<typeof release>>;
let isLoading = false;
let loading: Promise<Period>;

async function runLoad(perSecond: number, rows: number): Promise<Period> {
  const writes: Promise<number>[] = [];
  const cpuBefore = process.cpuUsage();
  let heapMaxBytes = 0;
  let failedCount = 0;
  for (let dueMs = performance.now(); isLoading; dueMs += 1000 / perSecond) {
    const startMs = dueMs;
    const earlyMs = startMs - performance.now();
    if (earlyMs > 0) {
      await sleep(earlyMs);
    }
    const row = Math.floor(Math.random() * rows);
    const write = writes.length % 2 === 0 ? node.commands.append(null, LONG) : node.commands.move(row, LONG);
    writes.push(write.catch(() => (failedCount += 1)).then(() => performance.now() - startMs));
    heapMaxBytes = Math.max(heapMaxBytes, getHeapStatistics().used_heap_size);
  }
  const latenciesMs = await Promise.all(writes);
  const { user, system } = process.cpuUsage(cpuBefore);
  return { latenciesMs, failedCount, heapMaxBytes, cpuMs: (user + system) / 1000 };
}

serveRpc<FillMethods>({
  async start({ id, peers, directory, version }) {
    const address = peers[id - 1] ?? '';
    node = await startNode({ id, address, peers, directory, logger: SILENT_LOGGER, app: release(version) });
    await node.read(() => null, LONG);
    return null;
  },
  insert: (params) => node.commands.insert(params, LONG).then(() => null),
  async load({ perSecond, rows }) {
    isLoading = true;
    loading = runLoad(perSecond, rows);
    return null;
  },
  endLoad() {
    isLoading = false;
    return loading;
  },
  async status() {
    // The activation would wait for this node for ever.
    node.signal.throwIfAborted();
    const progress = node.health().reasons.find(({ code }) => code === 'INDEX_FILLING')?.message ?? null;
    return { version: node.requestVersion(), progress };
  },
  count: () => node.queries.count(undefined, LONG),
  stop: () => node.shutdown().then(() => null),
});
