/** Finds out whether a node or a host runs on a database file. Only that process can confirm that the file is current. */
import { realpathSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { StorageError } from 'zlayer-consensus';
import { fileExists, isDirectoryInUse } from 'zlayer-consensus/toolkit';

/** Returns the directories of which one may belong to the file's node or host. A file such as a backup has none. */
export function dataDirectoriesOf(source: string): string[] {
  const path = realpathSync(source);
  // The file of a tenant is several folders below its host's directory, and one of those may be a link to another disk.
  const starts = fileExists(`${path}-node`) ? [path, resolve(source)] : [];
  const directories: string[] = [];
  for (const start of starts) {
    for (let directory = dirname(start); directory !== dirname(directory); directory = dirname(directory)) {
      if (fileExists(join(directory, 'log'))) {
        directories.push(directory);
        break;
      }
    }
  }
  return directories;
}

/** Returns the directory of the node or host that runs on the file, or undefined. */
export async function findRunningDirectory(source: string): Promise<string | undefined> {
  const directories = dataDirectoriesOf(source);
  const areInUse = await Promise.all(directories.map((each) => isDirectoryInUse(each)));
  return directories[areInUse.indexOf(true)];
}

/** @throws StorageError if a node or a host runs on the source of a restore or an import */
export async function refuseRunningSource(source: string): Promise<void> {
  const directory = fileExists(source) ? await findRunningDirectory(source) : undefined;
  if (directory !== undefined) {
    const remedy = 'make a backup with `zlayer-sqlite backup`, and use that file';
    throw new StorageError(`${directory} is in use, so ${source} may lack acknowledged writes: ${remedy}`);
  }
}
