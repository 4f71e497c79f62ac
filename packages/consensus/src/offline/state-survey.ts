/** A look at the state of an `LmdbStateMachine`, if there is one in the directory. */

import { join } from 'node:path';
import { CorruptionError, StorageError } from '../base/errors.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { AppliedState } from '../ports/state-machine.ts';
import { storageFailure } from '../storage/file-io.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import type { StorageIssue } from './finding.ts';
import { isKeptFor } from './snapshot-survey.ts';
import type { StateReader, Work } from './work.ts';

const STATE_NAME = /^state-(\d{1,15})$/;

export interface StateStatus {
  /** The directory of its database. */
  readonly path: string;
  /** How far it is on the disk; a running node is further in memory. */
  readonly applied: AppliedState;
}

/** `null` when there is none, or its record can't be read. */
export async function surveyState(
  directory: string,
  { identity, isInUse, work }: { readonly identity: StoreIdentity; readonly isInUse: boolean; readonly work: Work },
  onFinding: (finding: StorageIssue) => void,
): Promise<StateStatus | null> {
  const path = await findState(directory);
  if (path === null) {
    return null;
  }
  return await withState({ path, isInUse, work }, onFinding, async ({ owner, applied }) =>
    isKeptFor(identity, { path, owner }, onFinding) ? { path, applied } : null,
  );
}

/** Reads every row. Resolves with how many there are. */
export async function verifyState(
  path: string,
  work: Work,
  onFinding: (finding: StorageIssue) => void,
): Promise<number> {
  let count = 0;
  await withState({ path, isInUse: true, work }, onFinding, async (reader) => {
    for (const bytes of reader.rowBytes()) {
      count += 1;
      const turn = work.advance(0, bytes);
      if (turn !== null) {
        await turn;
      }
    }
    return null;
  });
  return count;
}

export async function findState(directory: string): Promise<string | null> {
  try {
    const numbers = (await systemFileSystem.list(directory)).flatMap((name) => Number(STATE_NAME.exec(name)?.[1] ?? 0));
    const newest = Math.max(0, ...numbers);
    return newest === 0 ? null : join(directory, `state-${newest}`);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') {
      return null;
    }
    throw storageFailure('look into it', directory, error);
  }
}

async function withState<T>(
  { path, isInUse, work }: { readonly path: string; readonly isInUse: boolean; readonly work: Work },
  onFinding: (finding: StorageIssue) => void,
  read: (reader: StateReader) => Promise<T>,
): Promise<T | null> {
  const { openStateReader } = work;
  if (openStateReader === undefined) {
    throw new StorageError(`cannot read the LMDB state in ${path}: pass openStateReader from zlayer-consensus-lmdb`);
  }
  let reader: StateReader | null = null;
  try {
    reader = await openStateReader(path, { isInUse });
    return await read(reader);
  } catch (error) {
    if (!(error instanceof CorruptionError)) {
      throw error;
    }
    onFinding({ severity: 'corruption', file: path, index: null, problem: error.message });
    return null;
  } finally {
    await reader?.close();
  }
}
