/** Reads everything in a data directory, and tells what is wrong with it. */

import { CorruptionError } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import { isMissing } from '../storage/file-io.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { isDirectoryInUse } from '../system/directory-lock.ts';
import { hasDamage, type StorageIssue } from './finding.ts';
import { isSnapshotSound, type SnapshotStatus } from './snapshot-survey.ts';
import { verifyState } from './state-survey.ts';
import { findStorage, type StoragePaths } from './storage-paths.ts';
import { conclude, readStorage, type StorageContent } from './survey.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** What to check. */
export interface VerifyOptions extends OfflineOptions {
  /** As for `openDurableStorage`. */
  readonly directory: string;
}

/** What was checked, and what was found. */
export interface VerifyReport {
  readonly directory: string;
  /** A node has it open: it may look different now. */
  readonly isInUse: boolean;
  /** Nothing is damaged, missing or contradictory; there may still be notes. */
  readonly isIntact: boolean;
  readonly issues: readonly StorageIssue[];
  /** What was read and is sound. */
  readonly entryCount: number;
  readonly snapshotCount: number;
  /** `null` when the state is not kept on the disk. */
  readonly stateRowCount: number | null;
}

/**
 * Reads every record of the log, every snapshot and every row of a state, and checks what they say against their
 * checksums and against each other: is the log without holes, do terms never decrease, does a snapshot cover what was
 * purged? Changes nothing, also while a node runs on the directory.
 * @throws StorageError when the directory is none of a node or can't be read
 * @throws CorruptionError when all files of its log are gone
 */
export async function verifyStorage(options: VerifyOptions): Promise<VerifyReport> {
  checkOptionNames('verifyStorage', options, { ...WORK_OPTIONS, directory: 'text' });
  const paths = await findStorage(options.directory);
  const isInUse = await isDirectoryInUse(paths.directory);
  const work = new Work(options);
  const content = await readLog(paths, isInUse, work);
  if ('problem' in content) {
    const finding: StorageIssue = { severity: 'corruption', file: paths.log, index: null, problem: content.problem };
    const nothing = { entryCount: 0, snapshotCount: 0, stateRowCount: null };
    return { directory: paths.directory, isInUse, isIntact: false, issues: [finding], ...nothing };
  }
  const found: StorageIssue[] = [];
  const onFinding = (finding: StorageIssue): void => void found.push(finding);
  const snapshots = await readSnapshots(content.snapshots, work, onFinding);
  const { state, issues } = conclude({ ...content, snapshots, issues: [...content.issues, ...found] });
  const rowFindings: StorageIssue[] = [];
  const onRowFinding = (finding: StorageIssue): void => void rowFindings.push(finding);
  const stateRowCount = state === null ? null : await verifyState(state.path, work, onRowFinding);
  const all = [...issues, ...rowFindings];
  return {
    directory: paths.directory,
    isInUse,
    isIntact: !hasDamage(all),
    issues: all,
    entryCount: content.tail.entryCount,
    snapshotCount: snapshots.length,
    stateRowCount,
  };
}

/** The view is closed before the snapshots are read, which may take long. */
async function readLog(
  paths: StoragePaths,
  isInUse: boolean,
  work: Work,
): Promise<StorageContent | { readonly problem: string }> {
  try {
    return await LogView.use(paths.log, isInUse, (view) => readStorage({ paths, view, work, fromIndex: 1 }));
  } catch (error) {
    if (error instanceof CorruptionError) {
      return { problem: error.message };
    }
    throw error;
  }
}

/** The sound ones. One that a running node has removed meanwhile is neither sound nor damaged. */
async function readSnapshots(
  found: readonly SnapshotStatus[],
  work: Work,
  onFinding: (finding: StorageIssue) => void,
): Promise<readonly SnapshotStatus[]> {
  const sound: SnapshotStatus[] = [];
  for (const status of found) {
    const isIntact = await isSnapshotSound(status.path, work, onFinding).catch((error: unknown) => {
      if (isMissing(error)) {
        return true;
      }
      throw error;
    });
    if (isIntact) {
      sound.push({ ...status, checked: 'all' });
    }
  }
  return sound;
}
