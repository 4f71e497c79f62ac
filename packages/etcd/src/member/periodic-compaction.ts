/** Gives up revisions by their age or their number, as the two modes of etcd's `--auto-compaction-mode` do. */
import { every } from '../system/timers.ts';
import type { Member } from './member.ts';

const LOOKS_PER_PERIOD = 10;
const LOOK_INTERVAL_MS_MAX = 3_600_000;
/** As in etcd. Without such a pause, no snapshot or list in pages of a busy cluster would get to its end. */
const COUNT_INTERVAL_MS = 300_000;

/** Every member notes when it had which revision, as each may come to lead. Returns how to end it. */
export function compactPeriodically(member: Member, keptMs: number): () => void {
  const looks = Math.max(LOOKS_PER_PERIOD, Math.ceil(keptMs / LOOK_INTERVAL_MS_MAX));
  const noted: number[] = [];
  return every(keptMs / looks, () => {
    const revision = noted.push(member.state.revisions.newest) > looks ? noted.shift() : undefined;
    compactTo(member, revision ?? 0);
  });
}

/** Returns how to end it. */
export function compactByCount(member: Member, keptRevisions: number): () => void {
  return every(COUNT_INTERVAL_MS, () => compactTo(member, member.state.revisions.newest - keptRevisions));
}

function compactTo(member: Member, revision: number): void {
  if (revision > member.state.revisions.oldest && member.node.isLeader()) {
    member.change({ type: 'compact', revision }).catch((error: unknown) => {
      member.logger.warn({ error }, `compaction to revision ${revision} failed, and will be retried: ${String(error)}`);
    });
  }
}
