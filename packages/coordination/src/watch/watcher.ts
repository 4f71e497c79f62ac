/** One watch: where it is, and the changes that wait for their reader. */
import type { KeyRange, KeyValue } from '../core/requests.ts';
import {
  type Change,
  type Head,
  headBefore,
  isPrefix,
  isSingleKey,
  isWithin,
  type KeyText,
  keyBytes,
  keyValueOf,
  type Row,
  rowAfter,
  type Span,
  spanOf,
} from '../core/rows.ts';

export interface WatchRequest extends KeyRange {
  /** The first revision that is shown; any that is kept, or one to come. Default: the next one. */
  readonly fromRevision?: number;
  /** Leaves out what is not a put, or not a delete. */
  readonly only?: KeyEvent['type'];
  /** Also shows what the keys held before. */
  readonly withPrevious?: boolean;
  /**
   * Also shows every 1,000th revision, whatever it changed: whoever notes the revision can go on from there later, when
   * the last change of the keys is long compacted.
   */
  readonly withProgress?: boolean;
}

/** What happened to a key. `previous` is `null` if there was nothing or it was not asked for. */
export type KeyEvent =
  | { readonly type: 'put'; readonly keyValue: KeyValue; readonly previous: KeyValue | null }
  | { readonly type: 'delete'; readonly key: Uint8Array; readonly previous: KeyValue | null };

/** All that one revision did to the watched keys, in the order in which it did. */
export interface WatchedRevision {
  readonly revision: number;
  /** Of the state, at the moment when this was handed over: a reader that is slower than the writes falls behind it. */
  readonly newestRevision: number;
  readonly events: readonly KeyEvent[];
}

/** What waits for a reader; at least one revision, whatever it takes. */
const QUEUED_REVISIONS_MAX = 100;
const QUEUED_BYTES_MAX = 1024 * 1024;
const PROGRESS_REVISIONS = 1000;

/** `after` is `undefined` when the key was deleted; `before` when it was created, or nobody asked. */
interface KeyChange {
  readonly key: KeyText;
  readonly before: Row | undefined;
  readonly after: Row | undefined;
}

interface QueuedRevision {
  readonly revision: number;
  readonly changes: readonly KeyChange[];
}

/** Which changes may matter: those of one key, of all keys with a prefix, or any. */
export interface WatchScope {
  readonly type: 'key' | 'prefix' | 'other';
  /** The key or the prefix. */
  readonly text: KeyText;
}

export class Watcher {
  readonly scope: WatchScope;
  readonly #request: WatchRequest;
  readonly #span: Span;
  readonly #queue: QueuedRevision[] = [];
  #queuedBytes = 0;
  #nextRevision: number;
  #wake: (() => void) | null = null;
  #failure: { readonly error: unknown } | null = null;
  #isEnded = false;

  constructor(request: WatchRequest, nextRevision: number) {
    this.#request = request;
    this.#span = spanOf(request);
    this.scope = scopeOf(this.#span, request);
    this.#nextRevision = nextRevision;
  }

  /** What it wants of all before this one was queued. */
  get nextRevision(): number {
    return this.#nextRevision;
  }

  /** Has its reader taken all, and asked for more? */
  get isWaitedFor(): boolean {
    return this.#wake !== null;
  }

  get isEnded(): boolean {
    return this.#isEnded;
  }

  end(): void {
    this.#isEnded = true;
    this.wake();
  }

  /** `take` throws it when nothing is queued any more. */
  fail(error: unknown): void {
    this.#failure = { error };
    this.wake();
  }

  /** There is nothing for it before this revision. */
  skipTo(revision: number): void {
    this.#nextRevision = Math.max(this.#nextRevision, revision);
  }

  /** Queues what it wants of a revision, having seen all before. Returns `false` when there is no room. */
  offer(revision: number, all: readonly Change[], rowOf: (head: Head) => Row): boolean {
    if (revision < this.#nextRevision) {
      return true;
    }
    this.#nextRevision = revision;
    const { only, withPrevious = false } = this.#request;
    const changes = all
      .filter(([key, value]) => isWithin(key, this.#span) && only !== (value === null ? 'put' : 'delete'))
      .map((change) => {
        const before = withPrevious ? headBefore(change) : undefined;
        return { key: change[0], before: before && rowOf(before), after: rowAfter(change, revision) };
      });
    const isProgress = this.#request.withProgress === true && revision % PROGRESS_REVISIONS === 0;
    if (changes.length > 0 || isProgress) {
      if (this.#queue.length >= QUEUED_REVISIONS_MAX || this.#queuedBytes >= QUEUED_BYTES_MAX) {
        return false;
      }
      this.#queue.push({ revision, changes });
      this.#queuedBytes += sizeOf(changes);
      this.wake();
    }
    this.#nextRevision = revision + 1;
    return true;
  }

  take(newestRevision: number): WatchedRevision | null {
    const next = this.#queue.shift();
    if (next === undefined && this.#failure !== null) {
      throw this.#failure.error;
    }
    if (next === undefined) {
      return null;
    }
    const { revision, changes } = next;
    this.#queuedBytes -= sizeOf(changes);
    return { revision, newestRevision, events: changes.map((change) => this.#eventOf(change)) };
  }

  /** Resolves when something is queued, or at the next `wake`. */
  async news(): Promise<void> {
    if (this.#queue.length > 0) {
      return;
    }
    await new Promise<void>((resolve) => {
      this.#wake = resolve;
    });
  }

  wake(): void {
    this.#wake?.();
    this.#wake = null;
  }

  #eventOf({ key, before, after }: KeyChange): KeyEvent {
    const previous = before === undefined ? null : keyValueOf(key, before);
    if (after === undefined) {
      return { type: 'delete', key: keyBytes(key), previous };
    }
    return { type: 'put', keyValue: keyValueOf(key, after), previous };
  }
}

function scopeOf(span: Span, { withProgress }: WatchRequest): WatchScope {
  const text = span.from;
  if (withProgress === true) {
    return { type: 'other', text };
  }
  if (isSingleKey(span)) {
    return { type: 'key', text };
  }
  return { type: isPrefix(span) ? 'prefix' : 'other', text };
}

function sizeOf(changes: readonly KeyChange[]): number {
  const bytes = (row: Row | undefined): number => row?.[0].byteLength ?? 0;
  return changes.reduce((sum, { before, after }) => sum + bytes(before) + bytes(after), 0);
}
