/** The oracle for responses: the reference model applies the committed entries in order. */
import assert from 'node:assert/strict';
import type {
  RangeRequest,
  RangeResponse,
  Request,
  Response,
  SingleRequest,
} from '../../../packages/coordination/src/core/requests.ts';
import { ReferenceStore } from '../../../packages/coordination/test/support/reference-store.ts';

export class Oracle {
  readonly store: ReferenceStore = new ReferenceStore();
  /** The expected response for each log index that has a request. */
  readonly #responses = new Map<number, Response>();
  #lastIndex = 0;
  /** The highest revision that any client has seen. */
  #knownRevision = 0;

  get knownRevision(): number {
    return this.#knownRevision;
  }

  /** Checks a request that a node has applied. Returns whether that node was the first to apply it. */
  applied(index: number, request: Request, response: Response): boolean {
    const isNew = !this.#responses.has(index);
    if (isNew) {
      assert.ok(index > this.#lastIndex, 'another node has skipped this request');
      this.#lastIndex = index;
      // Safe: the workloads send no batches.
      this.#responses.set(index, this.store.apply(request as SingleRequest));
    }
    const expected = this.#responses.get(index);
    assert.deepEqual(response.type === 'rejected' ? { ...response, message: '' } : response, expected);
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
