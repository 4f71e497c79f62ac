/** Kill points and checker of the table workload. */
import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { MemHub } from '../../../packages/consensus/src/adapters/network/memory/index.ts';
import { allRowsOf } from '../../../packages/lmdb/src/rows/encoded-rows.ts';
import { KEYS_PREFIX } from '../../../packages/lmdb/src/rows/state-key.ts';
import { openStateReader } from '../../../packages/lmdb/src/store/state-reader.ts';
import { whenLeading } from '../nodes/durable-node.ts';
import { LedgerAccount } from '../nodes/ledger.ts';
import type { Checked, CrashChecker, CrashWorkload, KilledProcess } from '../support/crash-run.ts';
import type { KillTargets } from '../support/kill-point.ts';
import type { Report } from '../support/victim.ts';
import { readStoredState } from './stored-state.ts';
import { type Cell, indexName, nextTotal, slotsOf } from './table-app.ts';
import { NODE_FOLDERS, PATIENCE_MS, startTableNode, type TableNode } from './table-node.ts';

/** Both nodes report, so most steps occur twice. A commit of thousands of rows takes longer than the usual delays. */
const KILL_TARGETS: KillTargets = {
  'done propose': { weight: 2, occurrences: 150 },
  'write redo': { weight: 3, occurrences: 6, delayFactor: 5 },
  'write mark': { weight: 3, occurrences: 2, delayFactor: 5 },
  'write slice': { weight: 8, occurrences: 6, delayFactor: 5 },
  'write slice done': { weight: 2, occurrences: 6 },
  'write window': { weight: 2, occurrences: 8, delayFactor: 5 },
  'event log-purged': { weight: 2, occurrences: 3 },
  'build rows': { weight: 2, occurrences: 2 },
  'build sync': { weight: 2, occurrences: 1, delayFactor: 5 },
  'build done': { weight: 3, occurrences: 1 },
  'remove state': { weight: 2, occurrences: 1 },
  'index step': { weight: 3, occurrences: 24 },
  'version trial': { weight: 2, occurrences: 1, delayFactor: 5 },
  'event version-activated': { weight: 2, occurrences: 1, delayFactor: 5 },
  'key sweep': { weight: 2, occurrences: 2 },
};

export const tableCrashes: CrashWorkload = {
  name: 'tables',
  killTargets: KILL_TARGETS,
  createChecker: () => new TableChecker(),
};

/**
 * Checks that both nodes recover every acknowledged request exactly once, with its cells, its index entries and its key. It
 * works on a copy, so that the next process must recover by itself, and can be killed while it does.
 */
class TableChecker implements CrashChecker {
  readonly #account = new LedgerAccount();
  /** The requests whose keys must not expire. */
  readonly #keptIds = new Set<number>();
  #version = 1;

  async check({ directory, reports }: KilledProcess): Promise<Checked> {
    this.#add(reports);
    const copy = mkdtempSync(join(tmpdir(), 'zlayer-crash-copy-'));
    try {
      cpSync(directory, copy, { recursive: true, filter: (path) => !basename(path).startsWith('lock.') });
      const phases = new Set([...(await checkStoredStates(copy)), ...reportedPhases(reports)]);
      return { ...(await this.#checkNodes(copy, lastNumberOf(reports, 'matched'))), phases: [...phases] };
    } finally {
      rmSync(copy, { recursive: true });
    }
  }

  #add(reports: readonly Report[]): void {
    this.#account.add(reports);
    this.#version = Math.max(this.#version, lastNumberOf(reports, 'release'));
    const hasShortKeys = lastNumberOf(reports, 'short keys') === 1;
    for (const { number } of reports.filter(({ name }) => name === 'call propose')) {
      if (hasShortKeys) {
        // An earlier process may have used this ID for a request that was lost.
        this.#keptIds.delete(number);
      } else {
        this.#keptIds.add(number);
      }
    }
  }

  async #checkNodes(directory: string, matchedIndex: number): Promise<Checked> {
    // With a short retention, the leader soon sweeps the expired keys. Each stored key has its own expiry.
    const options = { directory, hub: new MemHub(), release: { version: this.#version, hasShortKeys: true } };
    await using learner = await startTableNode(2, options);
    const { lastLogIndex } = learner.node.metrics();
    assert.ok(
      lastLogIndex >= matchedIndex,
      `the learner acknowledged index ${matchedIndex}, but its log ends at ${lastLogIndex}`,
    );
    await using leader = await startTableNode(1, options);
    if (!leader.node.isInitialized()) {
      return this.#account.check(leader.rows());
    }
    await whenLeading(leader.node);
    const checked = this.#account.check(leader.rows());
    await this.#checkKeys(leader);
    await this.#checkTables(leader);
    if (leader.node.learnerIds().includes(2)) {
      await learner.node.wait(PATIENCE_MS).appliedIndexAtLeast(leader.node.metrics().committed.index);
      assert.deepEqual(learner.rows(), leader.rows());
      await this.#checkTables(learner);
    }
    return checked;
  }

  /** Checks that the expired keys leave, that the others answer a retry, and that no key lacks its request. */
  async #checkKeys({ node, rows, post, readEncoded }: TableNode): Promise<void> {
    const kept = [...rows()].filter(([id]) => this.#keptIds.has(id));
    const keyCount = (): number => readEncoded((encoded) => encoded.count(allRowsOf(KEYS_PREFIX)));
    await node.wait(PATIENCE_MS).metrics(() => keyCount() <= kept.length, 'the removal of the expired keys');
    const retried = await Promise.all(kept.map(([id]) => post(id)));
    for (const [position, [id, { index }]] of kept.entries()) {
      assert.equal(retried[position], index, `the key of proposal ${id} is lost`);
    }
  }

  /** Checks that the fill and the clearing end, and compares the cells and their index with the applied requests. */
  async #checkTables({ node, rows, read, readEncoded }: TableNode): Promise<void> {
    const indexCount = (): number =>
      readEncoded((encoded) => [...encoded.tableNames()].filter((name) => name.startsWith('zlayer/index/')).length);
    const isSettled = (): boolean => node.requestVersion() === this.#version && indexCount() <= 1;
    await node.wait(PATIENCE_MS).metrics(isSettled, 'the replacement of the index');
    const expected = cellsAfter([...rows().keys()]);
    read(({ cells }) => {
      assertCells('table', cells.range().toArray(), expected);
      const indexed = cells.by[indexName(this.#version)]?.range().toArray() ?? [];
      assertCells(
        'index',
        indexed,
        expected.toSorted((a, b) => a.total - b.total),
      );
    });
    // A copy of the state fails unless its rows have the checksum that is stored with them.
    await node.raft.trigger().snapshot();
  }
}

/** Returns the phases that the files show. The offline reader must find the right checksum in an unfinished write too. */
async function checkStoredStates(directory: string): Promise<readonly string[]> {
  const phases: string[] = [];
  for (const folder of NODE_FOLDERS) {
    const stored = await readStoredState(join(directory, folder));
    phases.push(...(stored?.phases ?? []));
    if (stored?.hasRedoRows) {
      const reader = await openStateReader(stored.path, { isInUse: false });
      try {
        Array.from(reader.rowBytes());
      } finally {
        await reader.close();
      }
    }
  }
  return phases;
}

/** Returns the phases that only the reports show. */
function reportedPhases(reports: readonly Report[]): readonly string[] {
  const names = reports.map(({ name }) => name);
  const isRecovering = names.includes('write slice') && !names.includes('opened');
  const hasUnwrittenSweep =
    names.lastIndexOf('key sweep') > names.findLastIndex((name) => /^write (mark|window) done$/.test(name));
  return [
    ...(isRecovering ? ['window: a start is finishing the write'] : []),
    ...(hasUnwrittenSweep ? ['keys: a sweep is not written yet'] : []),
  ];
}

function lastNumberOf(reports: readonly Report[], name: string): number {
  return reports.findLast((report) => report.name === name)?.number ?? 0;
}

/** Returns the cells in the order of their slots. */
function cellsAfter(ids: readonly number[]): readonly Cell[] {
  const totals = new Map<number, number>();
  for (const id of ids) {
    for (const slot of slotsOf(id)) {
      totals.set(slot, nextTotal({ slot, total: totals.get(slot) ?? 0 }, id));
    }
  }
  return Array.from(totals, ([slot, total]) => ({ slot, total })).sort((a, b) => a.slot - b.slot);
}

/** Names the first difference, because a diff of thousands of rows would take minutes. */
function assertCells(where: string, found: readonly Cell[], expected: readonly Cell[]): void {
  assert.equal(found.length, expected.length, `the ${where} has ${found.length} cells instead of ${expected.length}`);
  const at = expected.findIndex(({ slot, total }, at) => found[at]?.slot !== slot || found[at].total !== total);
  assert.equal(at, -1, `the ${where} has ${JSON.stringify(found[at])} instead of ${JSON.stringify(expected[at])}`);
}
