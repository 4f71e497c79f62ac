/** Finds the survivor that holds the most, after a majority was lost for good. */

import { ConsensusError, describeValue, IdentityError } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import { compareLogIds, type LogId } from '../core/ids.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { isDirectoryInUse } from '../system/directory-lock.ts';
import { checkStartable, chooseNewest } from './recover-quorum.ts';
import { findStorage } from './storage-paths.ts';
import { conclude, readStorage } from './survey.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** Which directories to compare. */
export interface CompareOptions extends OfflineOptions {
  /** Of nodes of one cluster, or copies of them, as for `openDurableStorage`. */
  readonly directories: readonly string[];
}

/** How far one of them is. */
export interface ComparedStorage {
  readonly directory: string;
  /** A node has it open: it may hold more by now. */
  readonly isInUse: boolean;
  readonly identity: StoreIdentity;
  /** The last entry that a start or a recovery goes on from. A received snapshot may reach further than the log. */
  readonly end: LogId;
  /** Where the log ends. */
  readonly lastLogId: LogId;
  readonly committed: LogId;
  /** True if the node may have acknowledged entries after `end` and lost them. */
  readonly mayHaveLostEntries: boolean;
  /** Why it can't be recovered; `null` when it can. */
  readonly problem: string | null;
}

/** Which of them has the most, and so can be recovered. */
export interface ComparisonReport {
  /** In the order of the directories. */
  readonly storages: readonly ComparedStorage[];
  /** The one to recover; `null` when none can be. */
  readonly best: ComparedStorage | null;
}

/**
 * The one to take has the last entry with the highest term and, of those, the highest index: no other survivor holds an
 * acknowledged write that it lacks. Reads the logs behind the newest snapshots, and these as a whole; changes nothing.
 * @throws IdentityError when they are of different clusters
 * @throws StorageError when one is no data directory or can't be read
 */
export async function compareStorages(options: CompareOptions): Promise<ComparisonReport> {
  checkOptionNames('compareStorages', options, { ...WORK_OPTIONS, directories: true });
  const { directories } = options;
  if (!Array.isArray(directories) || directories.some((directory) => typeof directory !== 'string')) {
    throw new TypeError(`compareStorages takes directories as an array of paths, not ${describeValue(directories)}`);
  }
  const storages: ComparedStorage[] = [];
  for (const directory of directories) {
    storages.push(await look(directory, new Work(options)));
  }
  checkOneCluster(storages);
  const sound = storages.filter(({ problem }) => problem === null);
  const best = sound.reduce<ComparedStorage | null>(
    (most, each) => (most === null || compareLogIds(each.end, most.end) > 0 ? each : most),
    null,
  );
  return { storages, best };
}

async function look(directory: string, work: Work): Promise<ComparedStorage> {
  const paths = await findStorage(directory);
  const isInUse = await isDirectoryInUse(paths.directory);
  return await LogView.use(paths.log, isInUse, async (view) => {
    const survey = conclude(await readStorage({ paths, view, work, choose: chooseNewest(work) }));
    const { records, end, lastLogId, committed } = survey;
    const problem = problemOf(() => checkStartable(survey));
    const { identity, hardState } = records;
    const mayHaveLostEntries = hardState.lostUpTo !== null && compareLogIds(hardState.lostUpTo, end) > 0;
    return { directory: paths.directory, isInUse, identity, end, lastLogId, committed, mayHaveLostEntries, problem };
  });
}

function problemOf(check: () => void): string | null {
  try {
    check();
    return null;
  } catch (error) {
    if (!ConsensusError.is(error)) {
      throw error;
    }
    return error.message;
  }
}

function checkOneCluster(storages: readonly ComparedStorage[]): void {
  const [first] = storages;
  const other = storages.find(({ identity }) => identity.clusterId !== first?.identity.clusterId);
  if (first === undefined || other === undefined) {
    return;
  }
  const describe = ({ directory, identity }: ComparedStorage): string =>
    `${directory} is of cluster ${identity.clusterId ?? 'none'}`;
  throw new IdentityError(`${describe(first)}, ${describe(other)}: compare nodes of one cluster`);
}
