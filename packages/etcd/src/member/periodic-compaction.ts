/** Automatic compaction by age or by revision count, like the two values of etcd's `--auto-compaction-mode`. */
import { every } from '../system/timers.ts';
import type { Member } from './member.ts';

const SAMPLES_PER_PERIOD = 10;
const SAMPLE_INTERVAL_MS_MAX = 3_600_000;
/**
 * The interval of compaction by revision count, as in etcd. With more frequent compactions, snapshots and paginated
 * reads of a busy cluster could never finish.
 */
const COUNT_INTERVAL_MS = 300_000;

/**
 * Compacts the revisions that are older than `retentionMs`. Only the leader compacts, but every member samples its
 * revision, because any member may become the leader. Returns a function that stops the compactions.
 */
export function compactPeriodically(member: Member, retentionMs: number): () => void {
  const sampleCount = Math.max(SAMPLES_PER_PERIOD, Math.ceil(retentionMs / SAMPLE_INTERVAL_MS_MAX));
  const samples: number[] = [];
  return every(retentionMs / sampleCount, () => {
    samples.push(member.state.revisions.newest);
    const revision = samples.length > sampleCount ? samples.shift() : undefined;
    compactTo(member, revision ?? 0);
  });
}

/** Retains the last `retainedRevisions` revisions. Returns a function that stops the compactions. */
export function compactByCount(member: Member, retainedRevisions: number): () => void {
  return every(COUNT_INTERVAL_MS, () => compactTo(member, member.state.revisions.newest - retainedRevisions));
}

function compactTo(member: Member, revision: number): void {
  if (revision > member.state.revisions.oldest && member.node.isLeader()) {
    member.change({ type: 'compact', revision }).catch((error: unknown) => {
      member.logger.warn({ error }, `compaction to revision ${revision} failed, will retry: ${String(error)}`);
    });
  }
}
