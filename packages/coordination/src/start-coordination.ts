/** The usual node with its keys, in one call. */
import { join } from 'node:path';
import { type CommonNodeOptions, startNode, stopOnSignals } from 'zlayer-consensus';
import { type CoordinateOptions, type Coordination, coordinate } from './client/coordination.ts';
import { diskStateMachine } from './disk/disk-state-machine.ts';
import { memoryStateMachine } from './memory/memory-state-machine.ts';

export interface StartOptions extends CommonNodeOptions, Pick<CoordinateOptions, 'keptRevisions'> {}

/**
 * As `startNode`, which see: the same program on every node, at every start. With a `directory` the keys are on the disk,
 * too, and may be more than fit into memory.
 *
 * @example
 * ```ts
 * const keys = await startCoordination({
 *   id: 1,
 *   address: '10.0.0.1:9000',
 *   peers: ['10.0.0.1:9000', '10.0.0.2:9000', '10.0.0.3:9000'],
 *   directory: '/var/lib/keys',
 *   authToken: process.env.CLUSTER_TOKEN,
 * });
 * await keys.lock('nightly report', {}, async ({ signal }) => await writeReport({ signal }));
 * ```
 */
export async function startCoordination(options: StartOptions): Promise<Coordination> {
  const { keptRevisions, stopOnSignals: isStoppedBySignals = false, ...nodeOptions } = options;
  const { directory, lockTimeoutMs, allowUnlocked } = options;
  const state =
    directory === undefined
      ? memoryStateMachine()
      : diskStateMachine({ directory: join(directory, 'state'), lockTimeoutMs, allowUnlocked });
  const node = await startNode({ ...nodeOptions, stateMachine: state });
  const keys = coordinate(node, state, { keptRevisions });
  if (isStoppedBySignals) {
    // Not the node alone: others would wait for what it holds.
    const forget = stopOnSignals(() => keys.shutdown());
    node.raft.shutdownSignal.addEventListener('abort', forget, { once: true });
  }
  return keys;
}
