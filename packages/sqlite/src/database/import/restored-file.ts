/**
 * The file that `zlayer-sqlite restore` leaves in a node's directory. It contains a row with the digest of the backup
 * from which it was restored. The cluster imports that row along with the data. A node deletes the file only after
 * finding the same digest in the cluster's database.
 */
import { IdentityError } from 'zlayer-consensus';
import { chooseOffset, nextOffset } from '../../replica/position-offset.ts';
import type { View } from '../../sql/view.ts';
import { DatabaseSync } from '../../system/node-sqlite.ts';

export const RESTORED_NAME = 'db-restored';

const HAS_TABLE = "SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_restored'";
const READ = 'SELECT digest FROM zlayer_restored';

/** @throws the errors of `nextOffset`, so that the restore fails instead of the first start */
export function markRestored(path: string, digest: string, bumpIndex: number | undefined): void {
  const database = new DatabaseSync(path);
  try {
    const offset = nextOffset(database, bumpIndex);
    if (bumpIndex !== undefined) {
      chooseOffset(database, offset);
    }
    database.exec(`DROP TABLE IF EXISTS zlayer_restored; CREATE TABLE zlayer_restored AS SELECT '${digest}' AS digest`);
  } finally {
    database.close();
  }
}

/** @throws IdentityError unless the cluster was initialized from the same source as the file at `path` */
export function checkRestored(path: string, cluster: View): void {
  const database = new DatabaseSync(path, { readOnly: true });
  try {
    const own = readDigest(database);
    if (own === undefined || own !== readDigest(cluster)) {
      throw new IdentityError(
        `the cluster was not initialized from ${path}: another node was empty or had a different file. To use this ` +
          'file, stop all nodes and restore it into a new directory on every node; to join the cluster, move it away',
      );
    }
  } finally {
    database.close();
  }
}

function readDigest(database: DatabaseSync | View): unknown {
  const hasTable = database.prepare(HAS_TABLE).get() !== undefined;
  return hasTable ? database.prepare(READ).get()?.['digest'] : undefined;
}
