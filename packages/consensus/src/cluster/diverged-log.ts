/** What a node does when its leader contradicts what is committed: it takes nothing of it, and says so. */
import type { Effect } from '../core/effect.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { Switches } from '../engine/switches.ts';
import type { Health } from '../telemetry/health.ts';

export interface DivergedLogParts extends Pick<RuntimeParts, 'nodeId' | 'observer'> {
  readonly health: Health;
  readonly switches: Switches;
}

/** Stands until the process ends: what is committed does not change any more, so nothing can make it good here. */
export function reportDivergedLog(
  { nodeId, observer, health, switches }: DivergedLogParts,
  { by, committed, received }: Extract<Effect, { type: 'committed-contradicted' }>,
): void {
  observer.count('append.contradicted', 1);
  const message =
    `node ${by} leads and sent the entry ${received.term}:${received.index}, but on node ${nodeId} the entry ` +
    `${committed.term}:${committed.index} is committed there: storage has lost or replaced data. Node ${nodeId} may have ` +
    'the only copy of acknowledged writes, even if all other nodes agree. Keep its data directory, and see ' +
    '"Diverged logs" in docs/operations/backup-and-recovery.md';
  health.state('LOG_DIVERGED', message);
  switches.forbidLeading('LOG_DIVERGED');
}
