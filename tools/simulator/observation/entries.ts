/** Compares entries, and remembers every entry seen in a run. */
import { type Entry, lastIndexOf } from '../../../packages/consensus/src/core/entry.ts';
import type { LogIndex, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Membership } from '../../../packages/consensus/src/core/membership/membership.ts';

export function isSameEntry(a: Entry, b: Entry): boolean {
  if (a === b) {
    return true;
  }
  const isSameHead =
    a.logId.index === b.logId.index &&
    a.logId.term === b.logId.term &&
    a.count === b.count &&
    a.kind === b.kind &&
    a.timeMs === b.timeMs;
  return isSameHead && isSameBytes(a.payload, b.payload) && isSameMembership(a.membership, b.membership);
}

function isSameMembership(a: Membership | null, b: Membership | null): boolean {
  if (a === b || a === null || b === null) {
    return a === b;
  }
  return (
    describeMembership(a) === describeMembership(b) && JSON.stringify([...a.nodes]) === JSON.stringify([...b.nodes])
  );
}

/** Formats the voter sets and learners, such as `{1,2,3}+{1,2,4} learners 5`. */
export function describeMembership({ configs, nodes, retainRemoved }: Membership): string {
  const sets = configs.map((config) => `{${config.join(',')}}`).join('+');
  const learners = [...nodes.keys()].filter((id) => !configs.some((config) => config.includes(id)));
  return `${sets}${learners.length > 0 ? ` learners ${learners.join(',')}` : ''}${retainRemoved ? ' retain' : ''}`;
}

function isSameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.byteLength !== b.byteLength) {
    return false;
  }
  for (let position = 0; position < a.byteLength; position += 1) {
    if (a[position] !== b[position]) {
      return false;
    }
  }
  return true;
}

/** Every entry that was ever written or sent, by each of its indexes and its term. */
export class KnownEntries {
  readonly #known: Map<Term, Entry>[] = [];

  get(index: LogIndex, term: Term | null): Entry | undefined {
    return term === null ? undefined : this.#known[index]?.get(term);
  }

  /** Records an entry. Returns false if a different entry of the same term was seen at one of its indexes. */
  see(entry: Entry): boolean {
    const { index: firstIndex, term } = entry.logId;
    const known = this.get(firstIndex, term);
    if (known !== undefined) {
      return isSameEntry(known, entry);
    }
    for (let index = firstIndex; index <= lastIndexOf(entry); index += 1) {
      const terms = this.#known[index] ?? new Map<Term, Entry>();
      this.#known[index] = terms;
      if (terms.has(term)) {
        return false;
      }
      terms.set(term, entry);
    }
    return true;
  }
}
