/** The files with which an operator lets `startNode` create a cluster. */

import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { isLoopback } from '../adapters/network/http/peer-address.ts';
import { CREATION_FILE } from '../adapters/storage/data-directory.ts';
import { fileExists } from '../adapters/system/file-exists.ts';
import { storageFailure } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { ConfigError } from '../base/errors.ts';
import { decodeText } from '../base/user-text.ts';
import { type ClusterState, withAdvice } from '../node/membership/creation-permission.ts';

/** The options of `startNode` on which the permission depends. */
interface PermissionOptions {
  readonly clusterState?: ClusterState | { readonly file: string } | undefined;
  readonly address: string;
  readonly peers: readonly string[];
  readonly directory: string | null;
}

/** Returns the option `clusterState` for `bootstrapIfNeeded`. */
export function clusterStateOf(options: PermissionOptions): ClusterState | (() => ClusterState) {
  const { clusterState, address, peers, directory } = options;
  if (typeof clusterState === 'object') {
    const file = resolve(clusterState.file);
    const advice = { permit: `writing 'new' to ${file}`, withdraw: `write 'existing' to ${file}` };
    return withAdvice(() => readClusterState(file), advice);
  }
  if (clusterState !== undefined) {
    return clusterState;
  }
  // Invalid `peers` are reported by the bootstrap.
  const isOnOneMachine = Array.isArray(peers) && [address, ...peers].every(isLoopback);
  if (isOnOneMachine) {
    return 'new';
  }
  if (directory === null) {
    return 'existing';
  }
  const file = resolve(directory, CREATION_FILE);
  const advice = { permit: `running \`touch ${file}\``, withdraw: `remove ${file}` };
  return withAdvice(() => (fileExists(file) ? 'new' : 'existing'), advice);
}

/**
 * Removes the permission from the data directory of a node that is a member.
 * @throws StorageError
 */
export async function removeCreationFile({ directory }: PermissionOptions): Promise<void> {
  if (directory === null) {
    return;
  }
  const file = resolve(directory, CREATION_FILE);
  await systemFileSystem.remove(file).catch((error: unknown) => {
    throw storageFailure('remove the permission to create a cluster', file, error);
  });
}

function readClusterState(file: string): ClusterState {
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(file);
  } catch (error) {
    if (Object(error).code === 'ENOENT') {
      return 'existing';
    }
    throw error;
  }
  const value = decodeText(`the clusterState file ${file}`, bytes).trim();
  if (value !== 'new' && value !== 'existing') {
    throw new ConfigError([{ field: 'clusterState', value: file, rule: "must be a file with 'new' or 'existing'" }]);
  }
  return value;
}
