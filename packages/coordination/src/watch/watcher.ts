/** The state of one watch: its position in the history and its queue of undelivered events. */
import type { DeferredDeletion } from '../core/deferred-deletion.ts';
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
  overlaps,
  type Row,
  rowAfter,
  type Span,
  spanOf,
} from '../core/rows.ts';

/** The keys and events to watch. */
export interface WatchRequest extends KeyRange {
  /** The first revision to deliver: any retained or future revision. Default: the next revision. */
  readonly fromRevision?: number;
  /** Delivers only puts or only deletes. */
  readonly only?: KeyEvent['type'];
  /** Includes the previous key-value pair in each event, unless `SweepRequest.includesPrevious` has deleted it. */
  readonly withPrevious?: boolean;
  /**
   * Also delivers every 1,000th revision, even without matching events. A reader that stores this revision can resume
   * from it after the last change to its keys has been compacted.
   */
  readonly withProgress?: boolean;
}

/** A change to one key. `previous` is `null` if the key did not exist or `withPrevious` was not set. */
export type KeyEvent =
  | { readonly type: 'put'; readonly keyValue: KeyValue; readonly previous: KeyValue | null }
  | { readonly type: 'delete'; readonly key: Uint8Array; readonly previous: KeyValue | null };

/** All changes of one revision to the watched keys, in the order in which they were made. */
export interface WatchedRevision {
  readonly revision: number;
  /** The store's revision at the time of delivery. The difference to `revision` is the reader's lag. */
  readonly newestRevision: number;
  readonly events: readonly KeyEvent[];
}

/** An upper bound for the size of an event without its keys and values. */
const EVENT_BYTES = 100;

/** Estimates the size of an event in a message, in bytes. */
export function eventBytes(event: KeyEvent): number {
  const sizeOf = (pair: KeyValue | null): number => (pair === null ? 0 : pair.key.byteLength + pair.value.byteLength);
  return EVENT_BYTES + (event.type === 'put' ? sizeOf(event.keyValue) : event.key.byteLength) + sizeOf(event.previous);
}

/** The limits of a watcher's queue. An empty queue accepts one revision of any size. */
const QUEUED_REVISIONS_MAX = 100;
const QUEUED_BYTES_MAX = 1024 * 1024;
const PROGRESS_REVISIONS = 1000;

/** Loads the row that a change has replaced. Returns `undefined` if it is no longer stored. */
export type PreviousRows = (head: Head) => Row | undefined;

/** `after` is `undefined` for a deletion. `before` is `undefined` if the event has no `previous`. */
interface KeyChange {
  readonly key: KeyText;
  readonly before: Row | undefined;
  readonly after: Row | undefined;
}

interface QueuedRevision {
  readonly revision: number;
  readonly bytes: number;
  /** Copies the keys and values, which watchers share until then. */
  readonly events: () => readonly KeyEvent[];
}

/** The changes that can match a watcher: those of one key, of a prefix, or any. */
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
  /** The part of the next revision that has been offered, if it is offered in parts. */
  #partial: { changeCount: number; bytes: number; readonly events: KeyEvent[] } | null = null;
  #wake: (() => void) | null = null;
  #failure: { readonly error: unknown } | null = null;
  #isEnded = false;

  constructor(request: WatchRequest, nextRevision: number) {
    this.#request = request;
    this.#span = spanOf(request);
    this.scope = scopeOf(this.#span, request);
    this.#nextRevision = nextRevision;
  }

  /** The next revision to offer. All matching events before it have been queued. */
  get nextRevision(): number {
    return this.#nextRevision;
  }

  /** The sub-revision of the next change to offer. */
  get nextChange(): number {
    return this.#partial?.changeCount ?? 0;
  }

  /** True if the revision still lacks changes that may match. */
  mustWaitFor(revision: number, deletions: readonly DeferredDeletion[]): boolean {
    const isWanted = revision >= this.#nextRevision && this.#request.only !== 'put';
    return isWanted && deletions.some((each) => each.revision === revision && overlaps(each.span, this.#span));
  }

  /** True if the reader has emptied the queue and is waiting for more. */
  get isReaderWaiting(): boolean {
    return this.#wake !== null;
  }

  get isEnded(): boolean {
    return this.#isEnded;
  }

  end(): void {
    this.#isEnded = true;
    this.wake();
  }

  /** Makes `take` throw `error` once the queue is empty. */
  fail(error: unknown): void {
    this.#failure = { error };
    this.wake();
  }

  /** Records that there are no matching events before `revision`. */
  skipTo(revision: number): void {
    this.#nextRevision = Math.max(this.#nextRevision, revision);
  }

  /**
   * Queues the matching changes of a revision. Revisions must be offered in order. Returns `false` if the queue is
   * full.
   */
  offer(revision: number, all: readonly Change[], rowOf: PreviousRows): boolean {
    if (revision < this.#nextRevision) {
      return true;
    }
    this.#nextRevision = revision;
    const changes = this.#matching(all, rowOf);
    if (changes.length > 0 || this.#isProgressDue) {
      if (this.#isFull) {
        return false;
      }
      this.#enqueue(sizeOf(changes), () => changes.map(eventOf));
    }
    this.#nextRevision = revision + 1;
    return true;
  }

  /** Offers the next `changeCount` changes of the next revision, of which only `own` may match. */
  offerPart(changeCount: number, own: readonly Change[], rowOf: PreviousRows): void {
    const changes = this.#matching(own, rowOf);
    this.#partial ??= { changeCount: 0, bytes: 0, events: [] };
    this.#partial.changeCount += changeCount;
    this.#partial.bytes += sizeOf(changes);
    this.#partial.events.push(...changes.map(eventOf));
  }

  /** Queues the revision that was offered in parts. Returns `false` if the queue is full afterwards. */
  endParts(): boolean {
    const { bytes = 0, events = [] } = this.#partial ?? {};
    if (events.length > 0 || this.#isProgressDue) {
      this.#enqueue(bytes, () => events);
    }
    this.#partial = null;
    this.#nextRevision += 1;
    return !this.#isFull;
  }

  take(newestRevision: number): WatchedRevision | null {
    const next = this.#queue.shift();
    if (next === undefined && this.#failure !== null) {
      throw this.#failure.error;
    }
    if (next === undefined) {
      return null;
    }
    this.#queuedBytes -= next.bytes;
    return { revision: next.revision, newestRevision, events: next.events() };
  }

  /** Resolves when the queue is not empty, or at the next `wake`. */
  async whenReadable(): Promise<void> {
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

  get #isFull(): boolean {
    return this.#queue.length >= QUEUED_REVISIONS_MAX || this.#queuedBytes >= QUEUED_BYTES_MAX;
  }

  get #isProgressDue(): boolean {
    return this.#request.withProgress === true && this.#nextRevision % PROGRESS_REVISIONS === 0;
  }

  /** Selects from the changes of the next revision. */
  #matching(all: readonly Change[], rowOf: PreviousRows): readonly KeyChange[] {
    const { only, withPrevious = false } = this.#request;
    return all
      .filter(([key, value]) => isWithin(key, this.#span) && only !== (value === null ? 'put' : 'delete'))
      .map((change) => {
        const before = withPrevious ? headBefore(change) : undefined;
        return { key: change[0], before: before && rowOf(before), after: rowAfter(change, this.#nextRevision) };
      });
  }

  #enqueue(bytes: number, events: QueuedRevision['events']): void {
    this.#queue.push({ revision: this.#nextRevision, bytes, events });
    this.#queuedBytes += bytes;
    this.wake();
  }
}

function eventOf({ key, before, after }: KeyChange): KeyEvent {
  const previous = before === undefined ? null : keyValueOf(key, before);
  if (after === undefined) {
    return { type: 'delete', key: keyBytes(key), previous };
  }
  return { type: 'put', keyValue: keyValueOf(key, after), previous };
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
  return changes.reduce((sum, { key, before, after }) => sum + key.length + bytes(before) + bytes(after), 0);
}
