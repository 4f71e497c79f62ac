/**
 * Whole nodes that start with a damaged disk whose checksums are right: one either refuses it with an error that is
 * documented, or goes on, and then stops for no other reason than what it found there.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { InvariantViolation } from '../../../packages/consensus/src/core/invariants.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import { SOME_CODEC } from '../recording/some-requests.ts';
import { VirtualWorld } from '../recording/virtual-node.ts';
import { Finding, type FuzzTarget } from '../run/target.ts';
import { damageDisk } from './damage-disk.ts';

/** Of virtual time, alone: it campaigns in vain. */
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
          `a node whose disk is damaged (${damages.join(', ')}) fails with ${String(error)}`,
          null,
          error,
        );
      }
    };
  },
};

/** A broken invariant would be found too late: whatever comes from a disk is checked before it is used. */
function isRefusal(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  const { cause } = error;
  return error.code === 'FATAL' ? !(cause instanceof InvariantViolation) && ConsensusError.is(cause) : true;
}
