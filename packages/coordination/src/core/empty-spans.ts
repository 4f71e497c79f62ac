/**
 * Remembers ranges that have rows, but no existing key, because a deferred deletion hides them.
 *
 * A delete searches without a limit for one existing key. Each repeated delete of a large prefix would therefore visit
 * all hidden rows again, and a hundred of them would block every node for seconds. They skip these ranges instead.
 *
 * This is a cache in one process, so a result must never depend on it. It does not derive the ranges from the history:
 * an operation with the unchecked field `steps`, or an entry that fails in memory, can leave a key that the history lacks.
 */
import { isWithin, type KeyText, type Span } from './rows.ts';
import type { StateReader, VisitedKey } from './state.ts';

/** No key exists between `after` and `to`, both exclusive. A `to` of `null` means no upper bound. */
interface EmptySpan {
  readonly after: KeyText;
  readonly to: KeyText | null;
}

/** Every put is compared with all spans. Beyond this count, the oldest are forgotten. */
const SPANS_MAX = 128;

export class EmptySpans {
  /** True if a failed entry leaves no rows behind. No key is then newer than the store's revision. */
  readonly isAtomic: boolean;
  #spans: readonly EmptySpan[] = [];
  /** The revision at which the spans are valid. `null` while an entry is applied, and so also after it has failed. */
  #revision: number | null = null;

  constructor({ isAtomic }: { readonly isAtomic: boolean }) {
    this.isAtomic = isAtomic;
  }

  /** Call it before each entry. */
  begin({ revision, deletions }: StateReader): void {
    if (revision !== this.#revision || deletions.length === 0) {
      this.clear();
    }
    this.#revision = null;
  }

  /** Call it after each entry that has not thrown. */
  end({ revision }: StateReader): void {
    this.#revision = revision;
  }

  /** Call it whenever keys may appear without a put. */
  clear(): void {
    this.#spans = [];
  }

  add(span: EmptySpan): void {
    if (hasOrderedBounds(span) && !this.#spans.some((known) => contains(known, span))) {
      const others = this.#spans.filter((known) => !contains(span, known));
      this.#spans = [...others, span].slice(-SPANS_MAX);
    }
  }

  /** Call it when a deferred deletion no longer covers a part of its range, because that part has been deleted. */
  onDeleted({ from, to }: Span): void {
    if (!hasOrderedBounds({ after: from, to })) {
      this.clear();
    }
  }

  /** Splits the spans at a key that exists from now on. */
  onPut(key: KeyText): void {
    if (this.#find(key) === undefined) {
      return;
    }
    const split = (span: EmptySpan): readonly EmptySpan[] =>
      isWithin(key, { from: span.after, to: span.to })
        ? [
            { after: span.after, to: key },
            { after: key, to: span.to },
          ]
        : [span];
    this.#spans = this.#spans.flatMap(split).filter(hasOrderedBounds).slice(-SPANS_MAX);
  }

  /**
   * Like `state.visit`. After a hidden key for which `maySkip` returns true, it leaves out the hidden keys that are
   * known to follow, and remembers those that it has to visit.
   */
  *visit(state: StateReader, span: Span, maySkip: () => boolean): IterableIterator<VisitedKey> {
    let firstHidden: KeyText | null = null;
    let from: KeyText | null = span.from;
    while (from !== null) {
      const rest: Span = { from, to: span.to };
      from = null;
      for (const [key, head] of state.visit(rest)) {
        if (head !== undefined && firstHidden !== null) {
          this.add({ after: firstHidden, to: key });
          firstHidden = null;
        }
        yield [key, head];
        if (head !== undefined || !maySkip()) {
          continue;
        }
        firstHidden ??= key;
        const known = this.#find(key);
        if (known !== undefined) {
          from = known.to !== null && isWithin(known.to, span) ? known.to : null;
          break;
        }
      }
    }
    if (firstHidden !== null) {
      this.add({ after: firstHidden, to: span.to });
    }
  }

  #find(key: KeyText): EmptySpan | undefined {
    return this.#spans.find(({ after, to }) => isWithin(key, { from: after, to }));
  }
}

function contains(outer: EmptySpan, inner: EmptySpan): boolean {
  const endsInside = outer.to === null || (inner.to !== null && inner.to <= outer.to);
  return outer.after <= inner.after && endsInside;
}

/**
 * True if every key compares with the bounds in LMDB as it does in JavaScript. Keys that are not latin1 may sort
 * differently. Only a request that `node.propose` has appended without validation can create such a key.
 */
function hasOrderedBounds({ after, to }: EmptySpan): boolean {
  return !/[\u0100-\uffff]/.test(after + (to ?? ''));
}
