import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { temporaryDirectory } from './temporary-directory.ts';

/**
 * Starts a single node that may create a cluster, and withdraws that permission once it has started, so that it can add
 * members. `start` passes its argument on as options.
 */
export async function firstStart<Node>(
  start: (options: { clusterState: { file: string } }) => Promise<Node>,
): Promise<Node> {
  const file = join(temporaryDirectory(), 'cluster-state');
  writeFileSync(file, 'new');
  return await start({ clusterState: { file } }).finally(() => rmSync(file));
}
