/**
 * In hibernation, all replicas of an idle group stop until a call wakes them. This file makes everything durable, and
 * then stops the replica. The core decides whether that is safe (`core/handler/hibernate.ts`), and abandons the
 * hibernation when an election begins. The *promise* below is a follower's commitment to its leader not to vote for
 * another node for a certain time.
 *
 * ```text
 *   effect `hibernating`         apply the log, call `beforeHibernate`
 * input `finish-hibernation` the core drops its promise not to vote from the hard state
 *   effect `hibernated`          that write is durable: stop
 * ```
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
  readonly onHibernated: () => void;
}

export class Hibernation {
  readonly #env: Environment;
  readonly #deps: HibernationDeps;
  /** The last call of `#prepare`. The next call waits for it, as an abandoned hibernation may still be preparing. */
  #prepared: Promise<void> | null = null;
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
   * Prepares the replica to stop. The group has no leader any longer, so a replica that must stay awake starts an
   * election at once.
   */
  onHibernating(term: Term): void {
    const { fail } = this.#env;
    const { group } = this.#deps;
    if (this.isAllowed) {
      this.#prepared = this.#prepare(term, this.#prepared).catch(fail);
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
    await this.#prepared;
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
