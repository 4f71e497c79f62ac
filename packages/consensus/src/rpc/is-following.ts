/** A peer learns responses by applying entries, and none from a snapshot: may it count on getting the entries? */
import type { ConsensusConfig } from '../config.ts';
import { extendedTailEntries } from '../core/handler/install-snapshot.ts';
import type { NodeId } from '../core/ids.ts';
import type { CoreView } from '../engine/group.ts';

/** It may fall back further: of what the log keeps for it, no more than this part is used up. */
const USED_SHARE = 0.25;
const SPARE_BYTES: number = 1024 * 1024;

export function isFollowing(core: CoreView, config: ConsensusConfig, peer: NodeId): boolean {
  const { maxInSnapshotLogToKeep: tailEntries, snapshotLogBytesSinceLast: tailBytes } = config;
  const progress = core.peers().get(peer);
  return (
    progress?.state === 'replicate' &&
    Math.max(0, core.status.committed.index - progress.matchIndex) < USED_SHARE * extendedTailEntries(tailEntries) &&
    (tailBytes === 0 || core.logBytesBetween(progress.matchIndex + 1) + SPARE_BYTES < tailBytes)
  );
}
