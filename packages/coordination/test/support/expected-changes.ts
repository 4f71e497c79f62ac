/** The events that a watch must deliver, according to the reference model. */
import assert from 'node:assert/strict';
import type { RevisionCompactedError } from '../../src/errors.ts';
import type { KeyEvent } from '../../src/watch/events.ts';
import type { WatchedRevision, WatchRequest } from '../../src/watch/watcher.ts';
import type { ReferenceStore } from './reference-store.ts';

export class ExpectedChanges {
  readonly request: WatchRequest;
  readonly #model: ReferenceStore;
  #nextRevision: number;

  constructor(slow: ReferenceStore, request: WatchRequest, nextRevision: number) {
    this.#model = slow;
    this.request = request;
    this.#nextRevision = nextRevision;
  }

  /** All earlier revisions have been delivered. */
  get nextRevision(): number {
    return this.#nextRevision;
  }

  /** Returns the next expected events up to `newestRevision`, or `null` if there are none. */
  next(newestRevision: number): Omit<WatchedRevision, 'newestRevision'> | null {
    for (let revision = this.#nextRevision; revision <= newestRevision; revision += 1) {
      const events = this.#events(revision);
      if (events.length > 0) {
        return { revision, events };
      }
    }
    return null;
  }

  /** Asserts that no event is missing, duplicated or altered. */
  check(shown: WatchedRevision): void {
    const { newestRevision, ...rest } = shown;
    assert.deepEqual({ ...rest, events: rest.events.toSorted(byKey) }, this.next(newestRevision));
    this.#nextRevision = shown.revision + 1;
  }

  /** Continues at the compaction revision after the watch has failed with `COMPACTED`. */
  skip({ compactRevision }: RevisionCompactedError): void {
    assert.ok(compactRevision !== null && this.#nextRevision < compactRevision);
    assert.ok(compactRevision <= this.#model.compactRevision);
    this.#nextRevision = compactRevision;
  }

  #events(revision: number): readonly KeyEvent[] {
    const { only, withPrevious } = this.request;
    return this.#model
      .changes(revision, this.request)
      .map(({ before, after }): KeyEvent => {
        const previous = withPrevious === true ? (before ?? null) : null;
        if (after !== undefined) {
          return { type: 'put', keyValue: after, previous };
        }
        return { type: 'delete', key: before?.key ?? new Uint8Array(0), previous };
      })
      .filter(({ type }) => only === undefined || type === only);
  }
}

const keyOf = (event: KeyEvent): Uint8Array => (event.type === 'put' ? event.keyValue.key : event.key);
const byKey = (left: KeyEvent, right: KeyEvent): number => Buffer.compare(keyOf(left), keyOf(right));
