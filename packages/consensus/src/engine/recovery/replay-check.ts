/**
 * Refuses to start the node if replaying the log gives a different result than the previous process got, as the
 * Temporal workflow engine does. A difference is detected in two ways: the state does not match the last checksum that
 * the previous process saved, or the state machine calls `Commands.reportDifference`.
 */

import { crcOf } from '../../base/crc.ts';
import { ReplayDiffersError } from '../../base/errors.ts';
import type { LogStore, LogStoreState } from '../../base/ports/log-store.ts';
import type { SnapshotStore } from '../../base/ports/snapshot-store.ts';
import type { StateChecksum } from '../../base/ports/state-machine.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import { lastLogIdOf } from '../../core/entry.ts';
import { isSameLogId, type LogId, type NodeId } from '../../core/ids.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';

export interface ReplayCheckDeps {
  readonly nodeId: NodeId;
  readonly logger: Logger;
  readonly logStore: LogStore;
  readonly logState: LogStoreState;
  readonly snapshotStore: SnapshotStore;
  readonly stateMachine: ReplicatedState;
  /**
   * The tokens with which the operator has accepted replays that differ (`ReplayDiffersError.override`). If the list is
   * absent, differences are only logged.
   */
  readonly acceptedReplays?: readonly string[] | undefined;
  /** The data directory, for error messages. */
  readonly directory?: string | undefined;
}

export class ReplayCheck {
  /**
   * The last entry to replay. It may lie beyond the saved commit index, because a saved checksum proves that the entry
   * at the checksum's position was committed.
   */
  readonly upTo: LogId;
  /**
   * The checksum that the previous process saved; `null` if there is none, or if its entry is not among the entries to
   * replay.
   */
  readonly expected: StateChecksum | null;
  /**
   * True if the replay differs, but the start continues. That happens if the operator has accepted the replay, if
   * `acceptedReplays` is absent, or if the state machine reports the difference after a discarded request.
   */
  isOverridden = false;
  readonly #deps: ReplayCheckDeps;
  readonly #from: LogId;

  /** Prepares the check of a replay from the state's current position. */
  static async load(deps: ReplayCheckDeps, committed: LogId): Promise<ReplayCheck> {
    const { logStore, snapshotStore, stateMachine } = deps;
    const saved = await snapshotStore.loadChecksum();
    if (saved === null || saved.at.index <= stateMachine.applied().lastApplied.index) {
      return new ReplayCheck(deps, committed, null);
    }
    const [entry] = await logStore.read(saved.at.index, saved.at.index + 1, 1);
    const isInLog = entry !== undefined && isSameLogId(lastLogIdOf(entry), saved.at);
    return new ReplayCheck(deps, committed, isInLog ? saved : null);
  }

  private constructor(deps: ReplayCheckDeps, committed: LogId, expected: StateChecksum | null) {
    this.#deps = deps;
    this.#from = deps.stateMachine.applied().lastApplied;
    this.expected = expected;
    this.upTo = expected !== null && expected.at.index > committed.index ? expected.at : committed;
  }

  /**
   * Compares the state's checksum with `expected`, and calls `onDifference` if they differ. Call it when the replay has
   * reached exactly `expected.at`.
   */
  async compare(refuse: (error: ReplayDiffersError) => void): Promise<void> {
    const { expected } = this;
    const mayPause = true;
    // The previous process could compute a checksum here, so a failure to do so is a difference too.
    const own = await this.#deps.stateMachine.checksum?.(mayPause).then(
      (result) => result?.checksum,
      (error: unknown) => ({ method: expected?.method, value: `unavailable (${String(error)})` }),
    );
    const isComparable = expected !== null && own !== undefined && own.method === expected.method;
    if (isComparable && own.value !== expected.value) {
      const entries = `entries ${this.#from.index + 1} to ${expected.at.index}`;
      const { lastOverflowIndex } = this.#deps.stateMachine;
      const overflow =
        lastOverflowIndex > this.#from.index
          ? `. Entry ${lastOverflowIndex} has overflowed the stack; if its call has succeeded, raise Node.js's --stack-size`
          : '';
      this.onDifference(
        expected.at,
        `after ${entries}, the checksum of the state is ${own.value} instead of ${expected.value}${overflow}`,
        refuse,
      );
    }
  }

  /**
   * Handles a call of `Commands.reportDifference`. Differences are expected, and only logged, once the replay has
   * passed a request that an operator has discarded from the log. Say request 10 started a side effect, and entry 12
   * records its outcome. With 10 discarded, the replay finds an outcome for something that never started.
   */
  onReported(at: LogId, description: string, refuse: (error: ReplayDiffersError) => void): void {
    if (this.#deps.stateMachine.hasPassedDiscarded) {
      this.#accept(at, description);
    } else {
      this.onDifference(at, description, refuse);
    }
  }

  /**
   * Handles a difference by calling `refuse`. If the operator has accepted this replay, or `acceptedReplays` is absent,
   * the difference is only logged. `isRestore` is true if it was found while the snapshot was restored, and
   * `isOverflow` if a command has overflowed the stack.
   */
  onDifference(
    at: LogId,
    description: string,
    refuse: (error: ReplayDiffersError) => void,
    cause: { readonly isRestore?: boolean; readonly isOverflow?: boolean } = {},
  ): void {
    const { nodeId, acceptedReplays, directory } = this.#deps;
    const override = this.#acceptanceToken();
    if (acceptedReplays !== undefined && !acceptedReplays.includes(override)) {
      refuse(new ReplayDiffersError(nodeId, at, { description, override, directory, ...cause }));
    } else {
      this.#accept(at, description);
    }
  }

  #accept(at: LogId, description: string): void {
    const { nodeId, logger } = this.#deps;
    if (!this.isOverridden) {
      logger.warn({ nodeId }, `accepting a replay that differs at entry ${at.term}:${at.index}: ${description}`);
    }
    this.isOverridden = true;
  }

  /**
   * Returns the token with which an operator accepts this replay. The token is derived from the store's ID and the
   * range of entries. It does not depend on the resulting state, which may differ in each attempt if `apply` is not
   * deterministic.
   */
  #acceptanceToken(): string {
    const { nodeId, instanceId } = this.#deps.logState.identity;
    const replay = JSON.stringify([instanceId, this.#from.index, this.upTo.term, this.upTo.index]);
    const crc = crcOf([Buffer.from(replay)]);
    return `${nodeId}-${crc.toString(16).padStart(8, '0')}`;
  }
}
