/**
 * Durability:
 * - Writes that a store acknowledged are found by the next process (figure 2, persistent state).
 * - A node's own snapshots cover no more than its durable log, and no less than it has purged (§7).
 * - A write that was acknowledged to a client is committed permanently (§8).
 */
import type { LogIndex, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { SettledCall } from '../observation/client-call.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle, type RestoredState } from './oracle.ts';

const STORED = 'durable log';
const SNAPSHOTS = 'snapshots follow the log';
const PURGED = 'snapshots cover what is purged';
const ACKNOWLEDGED = 'acknowledged writes are durable';

/** The snapshots of one process. */
interface SeenSnapshots {
  readonly incarnation: number;
  /** The index of the last snapshot that it loaded or received, which may be ahead of its log. */
  readonly foreignIndex: LogIndex;
}

export class DurableLog implements Oracle {
  readonly #committed: CommittedLog;
  readonly #acknowledged: SettledCall[] = [];
  readonly #snapshots = new Map<NodeId, SeenSnapshots>();

  constructor(committed: CommittedLog) {
    this.#committed = committed;
  }

  opened({ id, incarnation, disk }: NodeView, isExplained: boolean): void {
    check(
      isExplained,
      STORED,
      () =>
        `node ${id} (incarnation ${incarnation}) recovered a log that does not match its writes: ${disk.describe()}`,
    );
  }

  restored({ id, incarnation }: NodeView, { meta }: RestoredState): void {
    this.#snapshots.set(id, { incarnation, foreignIndex: meta.lastLogId.index });
  }

  settled({ id, incarnation, core, disk }: NodeView): void {
    if (core === null) {
      return;
    }
    const { index } = core.snapshot;
    const seen = this.#snapshots.get(id);
    if (seen?.incarnation !== incarnation) {
      this.#snapshots.set(id, { incarnation, foreignIndex: index });
    } else if (index > seen.foreignIndex) {
      const isHeld = index <= disk.lastLogId.index;
      check(isHeld, SNAPSHOTS, () => `node ${id} made a snapshot up to ${index}; on its disk: ${disk.describe()}`);
    }
  }

  issued({ id, incarnation, core }: NodeView, write: LogWrite): void {
    const seen = this.#snapshots.get(id);
    if (write.type !== 'purge' || core === null || seen?.incarnation !== incarnation) {
      return;
    }
    const { index } = write.upTo;
    const coveredIndex = Math.max(core.snapshot.index, seen.foreignIndex);
    check(index <= coveredIndex, PURGED, () => `node ${id} purges up to ${index}, its snapshot covers ${coveredIndex}`);
  }

  returned(call: SettledCall): void {
    if (call.outcome !== 'ok' || call.input.type !== 'write') {
      return;
    }
    this.#acknowledged.push(call);
    this.#check(call);
  }

  ended(): void {
    for (const call of this.#acknowledged) {
      this.#check(call);
    }
  }

  #check({ id, node, input }: SettledCall): void {
    if (input.type !== 'write') {
      return;
    }
    const isCommitted = this.#committed.indexOf(input.request.callId) !== null;
    check(isCommitted, ACKNOWLEDGED, () => `node ${node} acknowledged call ${id}, which is not committed`);
  }
}
