/** A state machine that refuses a state which its application would misread. */

import type { AppliedState, SnapshotMeta, StoreIdentity, StoreOptions } from 'zlayer-consensus/ports';
import type { StateReadTransaction } from '../rows/state-transaction.ts';
import { LmdbStateMachine } from '../store/lmdb-state-machine.ts';
import type { LmdbStateMachineOptions } from '../store/options.ts';

type Check = (transaction: StateReadTransaction) => void;

/** Calls `check` for each state that it opens or restores, before any entry is applied to that state. */
export class CheckedStateMachine extends LmdbStateMachine<unknown, unknown> {
  readonly #check: Check;

  constructor(check: Check, options: LmdbStateMachineOptions<unknown, unknown>) {
    super(options);
    this.#check = check;
  }

  override async open(identity?: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    const applied = await super.open(identity, options);
    try {
      super.read(this.#check);
    } catch (error) {
      await super.close();
      throw error;
    }
    return applied;
  }

  override async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    await super.restore(meta, codecId, chunks);
    super.read(this.#check);
  }
}
