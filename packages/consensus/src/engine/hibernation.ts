/**
 * In hibernation, all replicas (members) of an idle group stop until a call wakes them. This file makes everything
 * durable, and then stops the replica. The core decides whether that is safe (`core/handler/hibernate.ts`), and
 * abandons the hibernation when an election begins.
 *
 * 1. On the effect `hibernating`, this class waits until the log is applied, and calls `beforeHibernate`.
 * 2. It posts `finish-hibernation`. A follower has promised its leader not to vote for another node for a while. The
 *    core now removes that promise from the hard state, so that the group can elect a leader as soon as it wakes.
 * 3. The effect `hibernated` follows when that write is durable, and the replica stops.
 */

import type { Environment } from '../base/environment.ts';
import type { Term } from '../core/ids.ts';
import type { ConditionWaiters } from './condition-waiters.ts';
import type { Group } from './group.ts';
import type { Snapshots } from './snapshot/snapshots.ts';

export interface HibernationHooks {
  /**
   * Returns false to keep the replica, and therefore its whole group, awake. Called when the hibernation begins, and
   * again just before the replica stops.
   */
  canHibernate?: () => boolean;
  /**
   * Awaited when a hibernating replica has applied its whole log, before it drops its promise to the leader not to vote
   * for another node. The hibernation may still be abandoned afterwards. A rejection is fatal for the replica.
   */
  beforeHibernate?: () => Promise<void>;
}

export interface HibernationDeps {
  readonly group: Group;
  readonly hooks: HibernationHooks;
  readonly waiters: ConditionWaiters;
  readonly snapshots: Snapshots;
  /** Stops the replica. */
  readonly onHibernated: () => void;
}

export class Hibernation {
  readonly #env: Environment;
  readonly #deps: HibernationDeps;
  /** The last call of `#prepare`. The next call waits for it, as an abandoned hibernation may still be preparing. */
  #lastPreparation: Promise<void> | null = null;
  #isStopped = false;

  constructor(env: Environment, deps: HibernationDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  /** True while a caller waits, or a snapshot is being built, sent or received. */
  get isBusy(): boolean {
    const { group, waiters, snapshots } = this.#deps;
    return group.calls.size > 0 || waiters.hasWaits || snapshots.isBusy;
  }

  get isAllowed(): boolean {
    return !this.isBusy && this.#deps.hooks.canHibernate?.() !== false;
  }

  /**
   * Prepares the replica to stop. The leader has already stepped down, so a replica that must stay awake posts `wake`,
   * which starts an election at once.
   */
  onHibernating(term: Term): void {
    const { fail } = this.#env;
    const { group } = this.#deps;
    if (this.isAllowed) {
      this.#lastPreparation = this.#prepare(term, this.#lastPreparation).catch(fail);
    } else {
      group.post({ type: 'wake' });
    }
  }

  onHibernated(): void {
    const { group, onHibernated } = this.#deps;
    // A later input of the same step may have abandoned the hibernation.
    if (!group.core.isHibernating) {
      return;
    }
    if (this.isAllowed && !group.hasWakingInput) {
      onHibernated();
    } else {
      group.post({ type: 'wake' });
    }
  }

  /** Resolves when the hooks are no longer in use. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#lastPreparation;
  }

  async #prepare(term: Term, previous: Promise<void> | null): Promise<void> {
    const { group, hooks } = this.#deps;
    const isCurrent = (): boolean => !this.#isStopped && group.core.isHibernating && group.core.term === term;
    await previous;
    if (isCurrent()) {
      await group.whenDurable(group.core.commitIndex);
    }
    if (isCurrent()) {
      await hooks.beforeHibernate?.();
    }
    if (isCurrent()) {
      group.post({ type: 'finish-hibernation', term });
    }
  }
}
