/**
 * Starts complete nodes on corrupt disks that have valid checksums. A node must either run or fail with a documented
 * error.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { InvariantViolation } from '../../../packages/consensus/src/core/invariants.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import { SOME_CODEC } from '../recording/some-requests.ts';
import { VirtualWorld } from '../recording/virtual-node.ts';
import { Finding, type FuzzTarget } from '../run/target.ts';
import { damageDisk } from './damage-disk.ts';

/** How long the node runs without peers, in virtual time. It campaigns unsuccessfully during this time. */
const ALONE_MS = 4000;

export const target: FuzzTarget = {
  async prepare(seed) {
    const recording = await recordCluster(seed);
    return async (random) => {
      const recorded = random.pick(recording.disks);
      const { disk, damages } = await damageDisk(recorded, random);
      const world = new VirtualWorld(random.fork('world'));
      const options = { codec: SOME_CODEC, wrap: <T>(network: T): T => network };
      try {
        const node = await world.start(recorded.nodeId, disk, options);
        await world.time.wait(ALONE_MS, () => node.signal.aborted);
        node.signal.throwIfAborted();
        await world.wait(node.shutdown());
        return 'taken';
      } catch (error) {
        if (isRefusal(error)) {
          return 'refused';
        }
        throw new Finding(
          `a node with a corrupt disk (${damages.join(', ')}) failed with ${String(error)}`,
          null,
          error,
        );
      }
    };
  },
};

/** An invariant violation is not a valid rejection: data from disk must be validated before it is used. */
function isRefusal(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  const { cause } = error;
  return error.code === 'FATAL' ? !(cause instanceof InvariantViolation) && ConsensusError.is(cause) : true;
}
