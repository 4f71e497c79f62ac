/**
 * What `zlayer-sqlite restore` leaves in the directory of a node. A row in it names its source, and comes into the
 * cluster that begins with it: only there may the file be removed.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { IdentityError, StorageError } from 'zlayer-consensus';
import type { View } from '../database/view.ts';

export const RESTORED_NAME = 'db-restored';
/** Its name until it is whole, and has that row. */
export const UNFINISHED_NAME = 'db-restoring';

const HAS_TABLE = "SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_restored'";
const READ = 'SELECT digest FROM zlayer_restored';

export function markRestored(path: string, digest: string): void {
  const database = new DatabaseSync(path);
  try {
    database.exec(`DROP TABLE IF EXISTS zlayer_restored; CREATE TABLE zlayer_restored AS SELECT '${digest}' AS digest`);
  } finally {
    database.close();
  }
}

/** @throws StorageError when the node would start empty, although it was meant to be restored */
export function checkFinished(directory: string): void {
  if (existsSync(join(directory, UNFINISHED_NAME))) {
    throw new StorageError(`a restore into ${directory} did not finish: repeat it, or empty the directory`);
  }
}

/** @throws IdentityError unless the cluster has begun with the same source as the file at `path` */
export function checkRestored(path: string, cluster: View): void {
  const database = new DatabaseSync(path, { readOnly: true });
  try {
    const own = readDigest(database);
    if (own === undefined || own !== readDigest(cluster)) {
      throw new IdentityError(
        `the cluster did not begin with ${path}: another node was empty, or had another file. To begin with it, stop ` +
          'all nodes and restore it into a new directory on every node; to join the cluster as it is, move it away',
      );
    }
  } finally {
    database.close();
  }
}

function readDigest(database: DatabaseSync | View): unknown {
  return database.prepare(HAS_TABLE).get() && database.prepare(READ).get()?.['digest'];
}
