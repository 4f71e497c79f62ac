/**
 * State machine safety (§5.4.3, figure 3): no two nodes commit or apply different entries at the same index. Entries
 * are committed in order, and only once they are durable on a quorum (§5.3, §5.4.2).
 */
import { type Entry, lastIndexOf } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId, LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { CommittedLog } from '../observation/committed-log.ts';
import type { KnownEntries } from '../observation/entries.ts';
import { describeMembership, isSameEntry } from '../observation/entries.ts';
import type { LogImage } from '../observation/log-image.ts';
import type { AppliedEntry, NodeView } from '../observation/node-view.ts';
import { check, type Oracle, type RestoredState } from './oracle.ts';
import { holdsQuorum } from './own-quorum.ts';

const PROPERTY = 'state machine safety';
const DURABLE = 'commits are durable';
const SAME_STATE = 'equal states';

export interface StateMachineSafetyDeps {
  readonly committed: CommittedLog;
  readonly known: KnownEntries;
  /** Returns all disks that a node has ever had. */
  readonly disksOf: (id: NodeId) => readonly LogImage[];
}

interface StateAt {
  readonly applied: LogId;
  readonly digest: number;
  readonly stateHash: number;
}

export class StateMachineSafety implements Oracle {
  readonly #committed: CommittedLog;
  readonly #known: KnownEntries;
  readonly #disksOf: StateMachineSafetyDeps['disksOf'];
  readonly #seen = new Map<NodeId, { readonly incarnation: number; commitIndex: LogIndex }>();
  readonly #stateHashes = new Map<LogIndex, number>();

  constructor({ committed, known, disksOf }: StateMachineSafetyDeps) {
    this.#committed = committed;
    this.#known = known;
    this.#disksOf = disksOf;
  }

  settled(node: NodeView): void {
    const { id, incarnation, core } = node;
    if (core === null) {
      return;
    }
    let seen = this.#seen.get(id);
    if (seen === undefined || seen.incarnation !== incarnation) {
      seen = { incarnation, commitIndex: 0 };
      this.#seen.set(id, seen);
    }
    if (core.commitIndex === seen.commitIndex) {
      return;
    }
    const from = Math.max(seen.commitIndex, core.log.purged.index);
    for (let index = from + 1; index <= core.commitIndex; index += 1) {
      this.#see(node, index, core.log.termAt(index));
    }
    seen.commitIndex = core.commitIndex;
  }

  /**
   * A leader may die right after sending a new commit index. Check it now, against the leader's configuration, which
   * the receiver may not have yet.
   */
  sent(node: NodeView, _to: NodeId, message: Message): void {
    const hasCommitIndex = message.type === 'append-request' || message.type === 'heartbeat-request';
    if (hasCommitIndex && message.commitIndex > this.#committed.lastIndex) {
      this.settled(node);
    }
  }

  /** A node that dies in this callback may recover this commit index from its disk, so record it now. */
  committing(node: NodeView): void {
    this.settled(node);
  }

  applied(node: NodeView, { entry, response }: AppliedEntry): void {
    // The entry may have been committed in the same callback.
    this.settled(node);
    const { logId } = entry;
    const known = this.#committed.at(logId.index);
    // A state machine sees only that an index has no request, not what else it has.
    const isSame =
      known !== undefined &&
      (entry.kind === 'normal' ? isSameEntry(known.given, entry) : known.given.kind !== 'normal');
    check(
      isSame,
      PROPERTY,
      () => `node ${node.id} applies ${logId.term}:${logId.index}, expected ${describe(known?.given)}`,
    );
    if (known === undefined || entry.kind !== 'normal') {
      return;
    }
    check(response === known.response, SAME_STATE, () => {
      const what = `${String(response)} for ${logId.term}:${logId.index}, which should be ${String(known.response)}`;
      return `the state machine of node ${node.id} returned ${what}`;
    });
  }

  restored(node: NodeView, { meta, digest, stateHash }: RestoredState): void {
    this.#checkState(node.id, { applied: meta.lastLogId, digest, stateHash });
  }

  viewed({ id }: NodeView, state: StateAt): void {
    this.#checkState(id, state);
  }

  #checkState(id: NodeId, { applied, digest, stateHash }: StateAt): void {
    const { term, index } = applied;
    if (index === 0) {
      return;
    }
    const known = this.#committed.at(index);
    const isCommitted = known?.entry.logId.term === term;
    check(
      isCommitted,
      PROPERTY,
      () => `node ${id} has a snapshot of ${term}:${index}, committed is ${describe(known?.entry)}`,
    );
    check(known?.digest === digest, SAME_STATE, () => `the state of node ${id} at ${index} comes from other entries`);
    const other = this.#stateHashes.get(index);
    check(other === undefined || other === stateHash, SAME_STATE, () => `node ${id} has a different state at ${index}`);
    this.#stateHashes.set(index, stateHash);
  }

  #see(node: NodeView, index: LogIndex, term: Term | null): void {
    const known = this.#committed.at(index);
    if (known === undefined) {
      this.#commit(node, index, this.#known.get(index, term));
    } else {
      const { logId } = known.entry;
      check(
        term === logId.term,
        PROPERTY,
        () => `node ${node.id} commits ${String(term)}:${index}, not ${logId.term}:${index}`,
      );
    }
  }

  #commit(node: NodeView, index: LogIndex, entry: Entry | undefined): void {
    const { lastIndex } = this.#committed;
    const isNext = entry !== undefined && lastIndex === index - 1;
    check(isNext, PROPERTY, () => `node ${node.id} commits ${describe(entry)} at ${index} after ${lastIndex}`);
    if (entry === undefined || node.core === null) {
      return;
    }
    const isWhole = entry.logId.index === index && lastIndexOf(entry) <= node.core.commitIndex;
    check(isWhole, PROPERTY, () => `node ${node.id} commits only a part of ${describe(entry)}`);
    const { committed, effective } = node.core.membership;
    // The configuration may have changed in the same step that committed the entry.
    const isDurable = [effective, committed].some(({ membership }) =>
      holdsQuorum(membership.configs, (id) => this.#disksOf(id).some((disk) => disk.covers(entry.logId))),
    );
    check(isDurable, DURABLE, () => {
      const config = describeMembership(effective.membership);
      return `node ${node.id} commits ${describe(entry)}, which no quorum of ${config} has on disk`;
    });
    this.#committed.commit(entry, node.core.hardState.term, node.id);
  }
}

function describe(entry: Entry | undefined): string {
  return entry === undefined ? 'nothing' : `${entry.logId.term}:${entry.logId.index}`;
}
