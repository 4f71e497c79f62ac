/** The oracle for responses: the reference model applies the committed entries in order. */
import assert from 'node:assert/strict';
import type { Entry } from 'zlayer-consensus/ports';
import type { RangeRequest, RangeResponse, Response, SingleRequest } from '../../src/core/requests.ts';
import { codec } from '../support/machines.ts';
import { ReferenceStore } from '../support/reference-store.ts';

export class Oracle {
  readonly store: ReferenceStore = new ReferenceStore();
  /** The expected response for each log index; `null` for entries without a request. */
  readonly #responses: (Response | null)[] = [];
  /** The highest revision that any client has seen. */
  #knownRevision = 0;

  get knownRevision(): number {
    return this.#knownRevision;
  }

  /** Checks an entry that a node has applied. Returns whether that node was the first to apply it. */
  applied({ logId: { index }, kind, payload }: Entry, response: Response | undefined): boolean {
    const isNew = index > this.#responses.length;
    if (isNew) {
      assert.equal(index, this.#responses.length + 1, 'an entry was skipped');
      // Safe: the workloads send no batches.
      const request = kind === 'normal' ? (codec.decodeRequest(payload) as SingleRequest) : null;
      this.#responses.push(request && this.store.apply(request));
    }
    const expected = this.#responses[index - 1] ?? undefined;
    assert.deepEqual(response?.type === 'rejected' ? { ...response, message: '' } : response, expected);
    return isNew;
  }

  /** Checks the response to a request that was sent after `knownRevision` had been seen. */
  checkResponse(response: Response, knownRevision: number): void {
    if (response.type === 'rejected' || response.type === 'batch') {
      return;
    }
    const { revision } = response;
    assert.ok(revision >= knownRevision, `stale response: revision ${revision}, but ${knownRevision} had been seen`);
    this.#knownRevision = Math.max(this.#knownRevision, revision);
  }

  /** Like `checkResponse`, and also compares the result of a read with the model. */
  read(request: RangeRequest, response: RangeResponse, knownRevision: number): void {
    this.checkResponse(response, knownRevision);
    const { revision } = response;
    const expected = this.store.apply({ ...request, revision });
    // Otherwise the revision has been compacted since the read.
    if (expected.type === 'range') {
      assert.deepEqual(response, { ...expected, revision });
    }
  }
}
