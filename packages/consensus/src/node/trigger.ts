/** What an operator makes a node do now: openraft's `Trigger`. */

import { type CallOptions, NO_OPTIONS, timeLimit } from '../base/deadline.ts';
import { ConsensusError, SnapshotError } from '../base/errors.ts';
import { checkIndex, checkNodeId } from '../base/validation.ts';
import { frozen } from '../core/frozen.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';

/** Every method rejects with `StoppedError` or `FatalError` once the node stopped. */
export class Trigger {
  readonly #runtime: Runtime;

  /** @internal */
  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /**
   * Campaigns in the next turn, without waiting for the outcome. Nothing happens on a leader, a learner or an
   * uninitialised node, nor while a live leader is heard: see `transferLeadership`.
   */
  async elect(): Promise<void> {
    this.#runtime.assertRunning();
    this.#runtime.group.post({ type: 'elect' });
  }

  /** A leader sends a heartbeat to everybody in the next turn. Nothing happens on other nodes. */
  async heartbeat(): Promise<void> {
    this.#runtime.assertRunning();
    this.#runtime.group.post({ type: 'heartbeat' });
  }

  /**
   * Builds a snapshot that holds all that this node has applied by now; after the one that is being built, if that began
   * earlier. Resolves when it is stored; with `null` when nothing was applied since the last one.
   * @throws SnapshotError; the node goes on with the log it has
   */
  async snapshot(): Promise<StoredSnapshot | null> {
    this.#runtime.assertRunning();
    try {
      const { snapshots } = this.#runtime;
      const { appliedLogId } = this.#runtime;
      const built = await snapshots.builder.build();
      if (built === null || built.meta.lastLogId.index >= appliedLogId.index) {
        return frozen(built);
      }
      return frozen((await snapshots.builder.build()) ?? built);
    } catch (error) {
      this.#runtime.assertRunning();
      if (ConsensusError.is(error)) {
        throw error;
      }
      throw new SnapshotError("the snapshot can't be built", error);
    }
  }

  /** Purges this node's log up to `upTo` in the next turn, as far as a snapshot and peers in need of it allow. */
  async purgeLog(upTo: LogIndex): Promise<void> {
    checkIndex(upTo);
    this.#runtime.assertRunning();
    this.#runtime.group.post({ type: 'purge', upToIndex: upTo });
  }

  /**
   * Hands leadership to `to`, or to the healthy voter with the highest election priority. Resolves when it
   * leads.
   * @throws NotLeaderError, TransferError, BusyError: this node goes on as before
   * @throws IndeterminateError when the deadline passes before the outcome is known
   */
  async transferLeadership(to: NodeId | null = null, options: CallOptions = NO_OPTIONS): Promise<void> {
    if (to !== null) {
      checkNodeId(to);
    }
    this.#runtime.assertRunning();
    const { group, context, coordinator } = this.#runtime;
    await group.changes.transfer(
      to ?? coordinator.preferredSuccessor(),
      timeLimit(options, context.config.proposeTimeoutMs),
    );
  }
}
