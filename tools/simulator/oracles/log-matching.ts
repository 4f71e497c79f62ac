/**
 * Log matching (§5.3, figure 3): if two logs contain an entry with the same index and term, then the logs are identical
 * up to and including that entry. That also requires an entry to be truncated whole.
 */
import { type Entry, lastIndexOf } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { KnownEntries } from '../observation/entries.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'log matching';

export class LogMatching implements Oracle {
  readonly #known: KnownEntries;
  /** The term of each entry's predecessor, by index and then by term. */
  readonly #prevTerms: Map<Term, Term>[] = [];

  constructor(known: KnownEntries) {
    this.#known = known;
  }

  sent({ id }: NodeView, _to: NodeId, message: Message): void {
    if (message.type === 'append-request') {
      this.#seeAll(id, message.entries, message.prevLogId);
    }
  }

  /** The view's log already includes the entries. Their predecessor is an entry or the last purged LogId. */
  issued({ id, log }: NodeView, write: LogWrite): void {
    if (write.type === 'truncate') {
      const { fromIndex } = write;
      const kept = log.at(fromIndex - 1);
      const isWhole = kept === undefined || lastIndexOf(kept) < fromIndex;
      check(
        isWhole,
        PROPERTY,
        () => `node ${id} truncates from ${fromIndex}, within the entry at ${kept?.logId.index}`,
      );
    }
    if (write.type !== 'append') {
      return;
    }
    const first = write.entries[0]?.logId.index ?? 0;
    const term = log.at(first - 1)?.logId.term;
    this.#seeAll(id, write.entries, term === undefined ? log.purged : { term, index: first - 1 });
  }

  /** Recovered entries must match the entries that were written. */
  opened({ id, log }: NodeView): void {
    this.#seeAll(id, log.entries, log.purged);
  }

  #seeAll(id: NodeId, entries: readonly Entry[], before: LogId): void {
    let previous = before;
    for (const entry of entries) {
      this.#see(id, entry, previous);
      previous = { term: entry.logId.term, index: entry.logId.index + entry.count - 1 };
    }
  }

  #see(id: NodeId, entry: Entry, before: LogId): void {
    const { term, index } = entry.logId;
    // A purge position or the start of an append may lie within an entry.
    const isWithin = before.term === term && before.index >= index && before.index < index + entry.count - 1;
    const isNext = isWithin || (before.index === index - 1 && before.term <= term);
    check(isNext, PROPERTY, () => `node ${id} has ${term}:${index} after ${before.term}:${before.index}`);
    check(this.#known.see(entry), PROPERTY, () => `node ${id} has a different entry at ${term}:${index}`);
    if (isWithin) {
      return;
    }
    const terms = this.#prevTerms[index] ?? new Map<Term, Term>();
    this.#prevTerms[index] = terms;
    const prevTerm = terms.get(term) ?? before.term;
    terms.set(term, prevTerm);
    check(
      prevTerm === before.term,
      PROPERTY,
      () => `on node ${id} the entry before ${term}:${index} is of term ${before.term}, elsewhere of ${prevTerm}`,
    );
  }
}
