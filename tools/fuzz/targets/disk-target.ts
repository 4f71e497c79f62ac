/**
 * Starts complete nodes on corrupt disks that have valid checksums. A node must either run or fail with a documented
 * error.
 */

import { dirname } from 'node:path';
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { InvariantViolation } from '../../../packages/consensus/src/core/invariants.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { MemFileSystem } from '../../../packages/testing/src/simulated/disk/mem-file-system.ts';
import { mutateBytes } from '../mutate-bytes.ts';
import { recordCluster } from '../recording/record-cluster.ts';
import type { RecordedDisk } from '../recording/recording.ts';
import { SAMPLE_CODEC, VirtualCluster } from '../recording/virtual-cluster.ts';
import { Finding, type FuzzTarget } from '../run/target.ts';
import { repairSegment, repairSnapshotFile } from './repair-files.ts';

export interface CorruptDisk {
  readonly disk: MemFileSystem;
  /** A description of each change. */
  readonly changes: readonly string[];
}

/** The fraction of changes that delete or replace a file, so that each file is valid but the store is inconsistent. */
const MISPLACED_SHARE = 0.2;

/** Returns a copy of a recorded disk with one to three changes. */
async function corruptDisk({ files }: RecordedDisk, random: SeededRandom): Promise<CorruptDisk> {
  const copy = new Map(files);
  const changes = Array.from({ length: random.pick([1, 1, 2, 3]) }, () => corruptFile(copy, random));
  const disk = new MemFileSystem();
  for (const [path, bytes] of copy) {
    await disk.makeDirectory(dirname(path));
    const file = await disk.openForWriting(path);
    await file.write(0, bytes);
    await file.close();
  }
  return { disk, changes };
}

/** Mutates a file and repairs its checksums, deletes it, or copies it over another file. */
function corruptFile(files: Map<string, Uint8Array>, random: SeededRandom): string {
  const paths = [...files.keys()];
  if (paths.length === 0) {
    return 'nothing';
  }
  const path = random.pick(paths);
  const bytes = files.get(path) ?? new Uint8Array();
  if (!random.chance(MISPLACED_SHARE)) {
    const mutated = mutateBytes(bytes, random, bytes);
    (path.endsWith('.log') ? repairSegment : repairSnapshotFile)(mutated);
    files.set(path, mutated);
    return `${path} changed`;
  }
  if (random.chance(0.5)) {
    files.delete(path);
    return `${path} removed`;
  }
  const other = random.pick(paths);
  files.set(other, bytes);
  return `${path} copied to ${other}`;
}

/** How long the node runs without peers, in virtual time. It campaigns unsuccessfully during this time. */
const ALONE_MS = 4000;

export const target: FuzzTarget = {
  async prepare(seed) {
    const recording = await recordCluster(seed);
    return async (random) => {
      const recorded = random.pick(recording.disks);
      const { disk, changes } = await corruptDisk(recorded, random);
      const cluster = new VirtualCluster(random.fork('world'));
      const options = { codec: SAMPLE_CODEC, wrap: <T>(network: T): T => network };
      try {
        const node = await cluster.start(recorded.nodeId, disk, options);
        await cluster.time.wait(ALONE_MS, () => node.signal.aborted);
        node.signal.throwIfAborted();
        await cluster.wait(node.shutdown());
        return 'accepted';
      } catch (error) {
        if (isRejection(error)) {
          return 'rejected';
        }
        throw new Finding(
          `a node with a corrupt disk (${changes.join(', ')}) failed with ${String(error)}`,
          null,
          error,
        );
      }
    };
  },
};

/** An invariant violation is not a valid rejection: data from disk must be validated before it is used. */
function isRejection(error: unknown): boolean {
  if (!ConsensusError.is(error)) {
    return false;
  }
  const { cause } = error;
  return error.code === 'FATAL' ? !(cause instanceof InvariantViolation) && ConsensusError.is(cause) : true;
}
