/** Gives up revisions by their age, as etcd's `--auto-compaction-mode=periodic` does. */
import { every } from '../system/timers.ts';
import type { Member } from './member.ts';

const LOOKS_PER_PERIOD = 10;
const LOOK_INTERVAL_MS_MAX = 3_600_000;

/** Every member notes when it had which revision, as each may come to lead. Returns how to end it. */
export function compactPeriodically(member: Member, keptMs: number): () => void {
  const looks = Math.max(LOOKS_PER_PERIOD, Math.ceil(keptMs / LOOK_INTERVAL_MS_MAX));
  const noted: number[] = [];
  return every(keptMs / looks, () => {
    const { newest, oldest } = member.state.revisions;
    const revision = noted.push(newest) > looks ? noted.shift() : undefined;
    if (revision !== undefined && revision > oldest && member.node.isLeader()) {
      // If it does not get through, the next one does.
      member.change({ type: 'compact', revision }).catch(() => undefined);
    }
  });
}
