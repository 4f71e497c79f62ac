/** The end of a run with `--backup`: all disks are lost, and every second is restored. */
import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { operationsOf, parseHistory } from 'zlayer-consensus-testing/linearizability';
import { listBackups, recoverDatabase } from 'zlayer-sqlite';
import { withServer } from '../../../packages/sqlite/test/backup/seaweedfs.ts';
import { storeAt } from '../../../packages/sqlite/test/backup/store-option.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { RUN_ID_VARIABLE, workDirectory } from '../cleanup/run-id.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { checkLedger, countIds, describeLedger } from '../run/state-checks.ts';
import { Failure } from '../support/failure.ts';
import { monotonicMs } from '../support/monotonic.ts';
import { type BankInput, readTransfers } from './bank.ts';

/** The log's time is estimated from the clocks of several processes. Each is rounded to a millisecond, as is ours. */
const CLOCK_ERROR_MS = 3;

/** Calls `use` with the location of an empty store, which is removed with the run. */
export function withStore<T>(
  kind: 'directory' | 's3',
  runId: string,
  use: (location: string) => Promise<T>,
): Promise<T> {
  const directory = join(workDirectory(runId), 'store');
  mkdirSync(directory, { recursive: true });
  return kind === 's3' ? withServer(directory, use, { [RUN_ID_VARIABLE]: runId }) : use(directory);
}

export interface Disaster {
  /** Its nodes have been killed. */
  readonly cluster: Cluster;
  readonly backupLocation: string;
  readonly dataDirectory: string;
  readonly historyFile: string;
  /** The `monotonicMs` value that is time 0 in the history. */
  readonly originMs: number;
  readonly seed: number;
}

/**
 * Compares every second of the backup with the history, and starts a new cluster from one. Returns a summary.
 * @throws Failure
 */
export async function checkRestores(disaster: Disaster): Promise<string> {
  const { cluster, backupLocation, dataDirectory, historyFile, originMs, seed } = disaster;
  const operations = operationsOf(parseHistory<BankInput, unknown>(readFileSync(historyFile, 'utf8')));
  const wallOriginMs = Date.now() - monotonicMs() + originMs;
  const store = await storeAt(backupLocation);
  const [range, ...others] = await listBackups(store);
  check(range !== undefined && others.length === 0, 'the backup has a gap');
  const restored: { path: string; ids: number[] }[] = [];
  for (let timeMs = range.to.time.getTime(); timeMs >= range.from.time.getTime(); timeMs -= 1000) {
    const [path, time, atMs] = [join(dataDirectory, `${timeMs}.db`), new Date(timeMs), timeMs - wallOriginMs];
    await recoverDatabase({ store, to: path, time });
    const ids = readTransfers(path);
    restored.push({ path, ids });
    check(isDeepStrictEqual(ids, restored[0]?.ids.slice(0, ids.length)), `${path} is no prefix of the last state`);
    const begun = operations
      .filter(({ callAt }) => callAt <= atMs + CLOCK_ERROR_MS)
      .map((call) =>
        call.type === 'ok' && call.returnAt >= atMs - CLOCK_ERROR_MS ? { ...call, type: 'unknown' as const } : call,
      );
    const problems = describeLedger(checkLedger(begun, countIds(ids)));
    check(problems.length === 0, `as of ${time.toISOString()}, ${problems.join('; ')}`);
  }
  const { path, ids } = new SeededRandom(seed).pick(restored);
  for (const member of cluster.members) {
    rmSync(cluster.directoryOf(member), { recursive: true });
  }
  await cluster.form(path);
  for (const member of cluster.members) {
    const ledger = await cluster.call(member, 'ledger', null);
    check(isDeepStrictEqual(ledger, countIds(ids)), `node ${member.nodeId} of the new cluster differs from ${path}`);
  }
  return `restored ${restored.length} seconds, and started a cluster with ${ids.length} of ${restored[0]?.ids.length} transfers`;
}

function check(condition: boolean, problem: string): asserts condition {
  if (!condition) {
    throw new Failure('violation', problem);
  }
}
