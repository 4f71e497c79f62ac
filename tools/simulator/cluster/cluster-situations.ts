/** Observes the rare situations that the key-value workloads exist to reach. It never affects the run. */
import type { NodeEvent } from '../../../packages/consensus/src/base/telemetry/events.ts';
import type { LogId, LogIndex, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { SettledCall } from '../observation/client-call.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { CoreView, NodeView } from '../observation/node-view.ts';
import type { Oracle } from '../oracles/oracle.ts';
import { type Counts, Tally } from '../tally.ts';

const SITUATIONS = [
  'leader elected while an earlier one still leads',
  'leader elected in a joint configuration',
  'leader removes itself from the voters',
  'log truncated',
  'membership entry truncated',
  'start with a loss mark',
  'start with a state older than what was applied',
  'snapshot installed',
  'snapshot transfer failed',
  'node fenced',
  'states differ without a majority',
  'disk low on space',
  'wrong clock detected',
] as const;

interface Seen {
  readonly incarnation: number;
  readonly isLeader: boolean;
  readonly membershipIndex: LogIndex;
  readonly appliedIndex: LogIndex;
}

export class ClusterSituations implements Oracle {
  readonly #tally = new Tally(SITUATIONS);
  readonly #seen = new Map<NodeId, Seen>();
  readonly #nodes: () => readonly NodeView[];

  constructor(nodes: () => readonly NodeView[]) {
    this.#nodes = nodes;
  }

  /** Returns the counts at the end of a run, including those that follow from its calls. */
  counts(history: readonly SettledCall[], committed: CommittedLog): Counts {
    const unknown = history.flatMap(({ input, outcome }) =>
      input.type === 'write' && outcome === 'unknown' ? input.request.callId : [],
    );
    const lostCount = unknown.filter((callId) => committed.indexOf(callId) === null).length;
    return {
      ...this.#tally.counts,
      'write with an unknown outcome committed': unknown.length - lostCount,
      'write with an unknown outcome not committed': lostCount,
      'call rejected with BUSY': history.filter(({ error }) => error === 'BUSY').length,
    };
  }

  onEvent(event: NodeEvent): void {
    const tally = this.#tally;
    const code = event.type === 'reason-stated' ? event.reason.code : null;
    tally.count('snapshot installed', event.type === 'snapshot-installed');
    tally.count('snapshot transfer failed', event.type === 'snapshot-failed' && event.peer !== null);
    tally.count('wrong clock detected', event.type === 'clock-wrong');
    tally.count('node fenced', code === 'STATE_DIVERGED');
    tally.count('states differ without a majority', code === 'STATES_DIFFER');
    tally.count('disk low on space', code === 'NO_SPACE');
  }

  settled({ id, incarnation, core }: NodeView): void {
    if (core === null) {
      return;
    }
    const before = this.#seen.get(id);
    const { logId, membership } = core.membership.effective;
    const isLeader = core.role.name === 'leader';
    this.#seen.set(id, { incarnation, isLeader, membershipIndex: logId.index, appliedIndex: core.applied.index });
    if (before?.incarnation !== incarnation) {
      return;
    }
    this.#tally.count('membership entry truncated', logId.index < before.membershipIndex);
    if (isLeader && !before.isLeader) {
      this.#onElected(id, core);
    }
    if (isLeader && logId.index > before.membershipIndex) {
      this.#tally.count('leader removes itself from the voters', !membership.configs.flat().includes(id));
    }
  }

  issued(_node: NodeView, write: LogWrite): void {
    this.#tally.count('log truncated', write.type === 'truncate');
  }

  opened({ disk }: NodeView): void {
    this.#tally.count('start with a loss mark', disk.hardState.lostUpTo !== null);
  }

  /** A state in memory always starts at index 0, so only a durable one counts. */
  started({ id }: NodeView, { index }: LogId): void {
    const isOlder = index > 0 && index < (this.#seen.get(id)?.appliedIndex ?? 0);
    this.#tally.count('start with a state older than what was applied', isOlder);
  }

  #onElected(id: NodeId, { membership }: CoreView): void {
    const hasOtherLeader = this.#nodes().some((other) => other.id !== id && other.core?.role.name === 'leader');
    this.#tally.count('leader elected while an earlier one still leads', hasOtherLeader);
    this.#tally.count('leader elected in a joint configuration', membership.effective.membership.configs.length > 1);
  }
}
