/** Drives a state machine through the same library code as a node does, but without a log or a network. */

import { types } from 'node:util';
import type { FailedRequest } from 'zlayer-consensus';
import type { AppliedState, Codec, Entry, SnapshotMeta, StateMachine, StoreIdentity } from 'zlayer-consensus/ports';
import {
  type AppliedSnapshot,
  CheckedCodec,
  encodeBatch,
  NO_TAG,
  ReplicatedState,
} from 'zlayer-consensus/test-support';
import { wrapPlain } from 'zlayer-consensus/toolkit';
import { LOG_IDENTITY } from '../fixture.ts';

/** The result for each entry; `undefined` for blank and membership entries. */
export type Results<Response> = readonly (Response | FailedRequest | undefined)[];

export class StateDriver<
  Request,
  Response,
  Machine extends StateMachine<Request, Response> = StateMachine<Request, Response>,
> {
  readonly machine: Machine;
  readonly replicated: ReplicatedState;
  /** The last call of `apply`, if it has not completed. */
  #applying: Promise<unknown> | null = null;

  constructor(machine: Machine, codec: Codec<Request, Response>) {
    this.machine = machine;
    this.replicated = new ReplicatedState(machine, new CheckedCodec(codec, machine, Number.POSITIVE_INFINITY));
  }

  open(identity: StoreIdentity = LOG_IDENTITY): Promise<AppliedState> {
    return this.replicated.open(identity);
  }

  applied(): AppliedState {
    return this.replicated.applied();
  }

  /**
   * Applies entries whose payload is one encoded request. The call is synchronous if the state machine's `apply` is
   * synchronous. As on a node, a call starts only when the previous one has completed.
   */
  apply(entries: readonly Entry[]): Results<Response> | Promise<Results<Response>> {
    const run = (): Results<Response> | Promise<Results<Response>> => this.#apply(entries);
    const results = this.#applying === null ? run() : this.#applying.then(run);
    if (types.isPromise(results)) {
      const applying = Promise.allSettled([results]).then(() => {
        if (this.#applying === applying) {
          this.#applying = null;
        }
      });
      this.#applying = applying;
    }
    return results;
  }

  snapshot(): Promise<AppliedSnapshot> {
    return this.replicated.snapshot();
  }

  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.replicated.restore(meta, codecId, chunks);
  }

  close(): Promise<void> {
    return this.machine.close();
  }

  #apply(entries: readonly Entry[]): Results<Response> | Promise<Results<Response>> {
    const firstIndex = this.applied().lastApplied.index + 1;
    const parts = entries.map((entry) => ({ entry: batched(entry), from: 0, to: 1, decoded: null }));
    // Safe: without client sessions, the results come directly from the state machine.
    const select = (results: readonly unknown[]): Results<Response> =>
      entries.map(({ logId }) => results[logId.index - firstIndex]) as Results<Response>;
    const results = this.replicated.apply(parts, (response) => response);
    return types.isPromise(results) ? results.then(select) : select(results);
  }
}

function batched(entry: Entry): Entry {
  return entry.kind === 'normal' ? { ...entry, payload: encodeBatch(NO_TAG, [wrapPlain(entry.payload)]) } : entry;
}
