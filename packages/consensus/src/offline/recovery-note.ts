/** What a store was before `recoverQuorum` made it a cluster of its own: kept beside the log, for people. */
import type { HardState } from '../core/hard-state.ts';
import type { LogId } from '../core/ids.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { readJsonFile, writeJsonFile } from '../storage/data-directory.ts';

/** What stays in the directory about a recovery. */
export interface RecoveryNote {
  /** The wall clock when it was done, ms. */
  readonly timeMs: number;
  readonly clusterId: string | null;
  readonly hardState: HardState;
  readonly committed: LogId;
  readonly lastLogId: LogId;
  /** The cluster that it became. */
  readonly newClusterId: string | null;
}

const FILE = 'recovered.json';

/** To be written before the recovery is done: without that it means nothing. */
export async function writeRecoveryNote(directory: string, note: RecoveryNote): Promise<void> {
  await writeJsonFile(directory, FILE, note);
}

/** `null` when the cluster of the store did not come from a recovery. */
export async function readRecoveryNote(directory: string, { clusterId }: StoreIdentity): Promise<RecoveryNote | null> {
  // A cast: whoever changed the file by hand sees what they wrote.
  const note = (await readJsonFile(directory, FILE)) as RecoveryNote | null | undefined;
  return note?.newClusterId === clusterId ? note : null;
}
