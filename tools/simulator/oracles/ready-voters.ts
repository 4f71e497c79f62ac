/**
 * New voters have caught up (thesis §4.2.1): a learner gets its vote only once it holds what the leader held when it was
 * added. A cluster that counts on an empty log commits nothing until that is filled.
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
  readonly life: number;
  readonly term: number;
  readonly membership: Membership;
}

export class ReadyVoters implements Oracle {
  /** By store, as a node with an empty disk begins anew: the first entry that had it as a member. */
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

  settled({ id, life, core }: NodeView): void {
    const progress = core?.role.leader?.progress;
    if (core === null || progress === undefined) {
      return;
    }
    const { membership } = core.membership.effective;
    const { term } = core.hardState;
    const seen = this.#seen.get(id);
    if (seen?.membership === membership && seen.life === life && seen.term === term) {
      return;
    }
    this.#seen.set(id, { life, term, membership });
    // Only who appended the change knows how far the peers were then.
    if (seen?.life !== life || seen.term !== term) {
      return;
    }
    for (const voter of newVoters(seen.membership, membership)) {
      if (voter === id) {
        continue;
      }
      const addedAt = this.#addedAt.get(membership.nodes.get(voter)?.instanceId ?? '') ?? 0;
      const matchIndex = progress.get(voter)?.matchIndex ?? 0;
      const details = (): string =>
        `leader ${id} gives node ${voter} a vote: it holds ${matchIndex}, added at ${addedAt}`;
      check(matchIndex >= addedAt, PROPERTY, details);
    }
  }

  #note(entries: readonly Entry[]): void {
    for (const { membership, logId } of entries) {
      for (const { instanceId } of membership?.nodes.values() ?? []) {
        // One further ahead was not committed: this entry is in its place, or before it.
        this.#addedAt.set(instanceId, Math.min(this.#addedAt.get(instanceId) ?? logId.index, logId.index));
      }
    }
  }
}

function newVoters(before: Membership, after: Membership): readonly NodeId[] {
  const known = new Set(before.configs.flat());
  return [...new Set(after.configs.flat())].filter((id) => !known.has(id));
}
