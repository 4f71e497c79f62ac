/**
 * Removes expired idempotency keys when no keyed calls do, because their outcomes may hold data that was deleted since.
 * The leader proposes bounded steps, and nothing once the keys are gone.
 */

import { ConsensusError } from '../base/errors.ts';
import type { ApplyContext } from '../base/ports/apply-function.ts';
import type { NodeHandle } from '../node/handles/node-handle.ts';
import { firstExpiryMs, removeExpired } from './idempotency.ts';
import { advanceIdleKeyClock, nextAdvanceMs } from './key-clock.ts';
import type { Retention } from './requests.ts';
import type { AppStore, ReadTables, Tables } from './tables.ts';

/** The first cluster version that has the request `expire-keys`. */
const EXPIRY_CLUSTER_VERSION = 8;

/** A step removes at most this many keys from the tables. The number decides the results of entries. */
const REMOVALS_PER_STEP = 256;

const STEPS_PER_HEARTBEAT = 4;

/** An expired key waits for this share of the retention, so that one step removes many keys. */
const DELAY_SHARE = 1 / 100;

/**
 * The same for a `KeyStore` that also has live keys. It must read all of them to find the expired ones, and new keys make it do
 * that at about this interval anyway.
 */
const PASS_DELAY_SHARE = 1 / 2;

const ON_LEADER = Object.freeze({ forward: false });

/** Applies the request `expire-keys`. */
export function expireKeys(tables: Tables, retention: Retention, { logId, timeMs }: ApplyContext): undefined {
  const nowMs = advanceIdleKeyClock(tables, { term: logId.term, timeMs }, retention);
  removeExpired(tables, REMOVALS_PER_STEP, nowMs);
  tables.keyStore?.sweep(nowMs);
}

export class KeyExpiry {
  readonly #handle: NodeHandle;
  readonly #store: AppStore<unknown>;
  readonly #retention: Retention;
  #isRunning = false;

  constructor(handle: NodeHandle, store: AppStore<unknown>, { retentionMs, room }: Retention) {
    this.#handle = handle;
    this.#store = store;
    this.#retention = room === undefined ? { retentionMs } : { retentionMs, room };
  }

  /** Returns the log time of the next step; `null` if none is needed. */
  dueMs(tables: ReadTables): number | null {
    if (this.#handle.clusterVersion.active < EXPIRY_CLUSTER_VERSION) {
      return null;
    }
    const { retentionMs } = this.#retention;
    const { firstMs = Number.POSITIVE_INFINITY, lastMs = firstMs } = tables.keyStore?.expiry ?? {};
    const keyMs = Math.min(
      Math.min(firstExpiryMs(tables), lastMs) + DELAY_SHARE * retentionMs,
      firstMs + PASS_DELAY_SHARE * retentionMs,
    );
    return Number.isFinite(keyMs) ? Math.ceil(nextAdvanceMs(tables, keyMs, this.#retention)) : null;
  }

  /** Call it once per heartbeat interval. */
  update(): void {
    if (this.#isRunning || this.#handle.leaderPhase !== 'leading') {
      return;
    }
    this.#isRunning = true;
    this.#proposeSteps()
      .catch((error: unknown) => this.#handle.env.fail(error))
      .finally(() => {
        this.#isRunning = false;
      });
  }

  async #proposeSteps(): Promise<void> {
    for (let count = 0; count < STEPS_PER_HEARTBEAT && this.#isDue(); count += 1) {
      try {
        await this.#handle.propose({ system: 'expire-keys', ...this.#retention }, ON_LEADER, () => undefined);
      } catch (error) {
        // After an error of the cluster, the next update tries again.
        if (ConsensusError.is(error)) {
          return;
        }
        throw error;
      }
    }
  }

  #isDue(): boolean {
    const handle = this.#handle;
    // A node that was restored by mistake must not supersede the running cluster only because a key has expired.
    const mayPropose = handle.stopped === null && handle.leaderPhase === 'leading' && !handle.isTentative;
    const dueMs = mayPropose ? this.#store.readTables((tables) => this.dueMs(tables)) : null;
    return dueMs !== null && dueMs <= handle.logTimeMs();
  }
}
