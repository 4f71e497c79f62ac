/**
 * New voters have caught up (thesis §4.2.1): a learner is promoted only once it has the entry that added it. A quorum
 * that depends on an empty log cannot commit until that log is filled.
 */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import type { LogIndex, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Membership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'new voters have caught up';

interface Seen {
  readonly incarnation: number;
  readonly term: number;
  readonly membership: Membership;
}

export class ReadyVoters implements Oracle {
  /** The index of the first entry that includes each member, keyed by instance ID, since a wiped node starts over. */
  readonly #addedAt = new Map<string, LogIndex>();
  readonly #seen = new Map<NodeId, Seen>();

  sent(_node: NodeView, _to: NodeId, message: Message): void {
    if (message.type === 'append-request') {
      this.#note(message.entries);
    }
  }

  issued(_node: NodeView, write: LogWrite): void {
    if (write.type === 'append') {
      this.#note(write.entries);
    }
  }

  settled({ id, incarnation, core }: NodeView): void {
    const progress = core?.role.leader?.progress;
    if (core === null || progress === undefined) {
      return;
    }
    const { membership } = core.membership.effective;
    const { term } = core.hardState;
    const seen = this.#seen.get(id);
    if (seen?.membership === membership && seen.incarnation === incarnation && seen.term === term) {
      return;
    }
    this.#seen.set(id, { incarnation, term, membership });
    // Only the leader that appended the change knows how far the peers were at that time.
    if (seen?.incarnation !== incarnation || seen.term !== term) {
      return;
    }
    for (const voter of newVoters(seen.membership, membership)) {
      if (voter === id) {
        continue;
      }
      const addedAt = this.#addedAt.get(membership.nodes.get(voter)?.instanceId ?? '') ?? 0;
      const matchIndex = progress.get(voter)?.matchIndex ?? 0;
      const details = (): string =>
        `leader ${id} promotes node ${voter} at match index ${matchIndex}, but it was added at ${addedAt}`;
      check(matchIndex >= addedAt, PROPERTY, details);
    }
  }

  #note(entries: readonly Entry[]): void {
    for (const { membership, logId } of entries) {
      for (const { instanceId } of membership?.nodes.values() ?? []) {
        // An earlier addition at a higher index was not committed, and this entry supersedes it.
        this.#addedAt.set(instanceId, Math.min(this.#addedAt.get(instanceId) ?? logId.index, logId.index));
      }
    }
  }
}

function newVoters(before: Membership, after: Membership): readonly NodeId[] {
  const known = new Set(before.configs.flat());
  return [...new Set(after.configs.flat())].filter((id) => !known.has(id));
}
