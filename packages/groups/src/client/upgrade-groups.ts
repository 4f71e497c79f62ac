/**
 * `GroupClient.upgrade`: wakes the groups that depend on an earlier release of the application. Once awake, a group
 * migrates to the active request version and saves a snapshot by itself.
 */

import { ConsensusError, MigrationFailedError, TimeoutError } from 'zlayer-consensus';
import type { Timers } from 'zlayer-consensus/ports';
import { checkOptions, Deadline, POSITIVE, SIGNAL, SYNC_FUNCTION, sleep, thrownOf } from 'zlayer-consensus/toolkit';
import { CONCURRENT_GROUPS } from '../upkeep/mover.ts';
import type { BackupOptions, BatchDeps } from './batch.ts';

/** The options of `GroupClient.upgrade`. */
export interface UpgradeOptions extends Pick<BackupOptions, 'signal' | 'onProgress'> {
  /** The maximum number of groups that are woken in one second. Default 50. */
  readonly groupsPerSecond?: number | undefined;
  /**
   * The time limit of each call to a host, in ms. The upgrade also fails if no further group finishes for this long.
   * Default 30,000.
   */
  readonly timeoutMs?: number | undefined;
}

/** The result of `GroupClient.upgrade`. */
export interface UpgradeReport {
  /** The number of groups that needed the upgrade. */
  readonly groupCount: number;
}

type UpgradeDeps = Pick<BatchDeps, 'clock' | 'operate'> & { readonly timers: Timers };

const POLL_MS = 1000;

/** @internal */
export async function upgradeGroups(deps: UpgradeDeps, options: UpgradeOptions): Promise<UpgradeReport> {
  const rules = { groupsPerSecond: POSITIVE, timeoutMs: POSITIVE, signal: SIGNAL, onProgress: SYNC_FUNCTION };
  checkOptions('upgrade', options, rules);
  const { clock, timers } = deps;
  const { signal, timeoutMs = 30_000 } = options;
  const newDeadline = (): Deadline => new Deadline(clock, { signal }, timeoutMs);
  const ids = await listPending(deps, newDeadline);
  let errors = await wakeAll(deps, ids, options, newDeadline);
  let lowest = { count: ids.length, atMs: clock.nowMs() };
  while (lowest.count > 0) {
    await sleep(timers, POLL_MS, signal);
    const left = await listPending(deps, newDeadline);
    const failed = errors.filter((error) => ConsensusError.is(error) && error.code === 'MIGRATION_FAILED');
    if (left.length > 0 && left.length <= failed.length) {
      const what = `${left.length} of ${ids.length} groups cannot be upgraded, and the status lists them`;
      throw new MigrationFailedError(`${what}: ${thrownOf(failed[0]).message}`);
    }
    if (left.length < lowest.count) {
      lowest = { count: left.length, atMs: clock.nowMs() };
    } else if (clock.nowMs() - lowest.atMs < timeoutMs) {
      // The remaining groups are woken again, because one of their replicas may have missed the first wake.
      errors = await wakeAll(deps, left, { ...options, onProgress: undefined }, newDeadline);
    } else {
      const cause = errors.length === 0 ? 'check the status for failed replicas' : thrownOf(errors[0]).message;
      throw new TimeoutError('the upgrade', timeoutMs, `${left.length} of ${ids.length} groups are left (${cause})`);
    }
  }
  return { groupCount: ids.length };
}

async function listPending({ operate }: UpgradeDeps, newDeadline: () => Deadline): Promise<number[]> {
  const ids: number[] = [];
  for (;;) {
    const page = await operate('list-upgrades', { after: ids.at(-1) ?? 0 }, newDeadline());
    if (page.length === 0) {
      return ids;
    }
    ids.push(...page);
  }
}

/**
 * Wakes the groups at a limited rate, and returns the errors of the calls that failed. It continues after a failure,
 * unless the whole cluster is unavailable.
 */
async function wakeAll(
  { clock, timers, operate }: UpgradeDeps,
  ids: readonly number[],
  { groupsPerSecond = 50, signal, onProgress }: UpgradeOptions,
  newDeadline: () => Deadline,
): Promise<unknown[]> {
  const errors: unknown[] = [];
  const remaining = ids.toReversed();
  let done = 0;
  let dueMs = clock.nowMs();
  const work = async (): Promise<void> => {
    for (;;) {
      const id = remaining.pop();
      if (id === undefined) {
        return;
      }
      const nowMs = clock.nowMs();
      dueMs = Math.max(dueMs + 1000 / groupsPerSecond, nowMs);
      await sleep(timers, dueMs - nowMs, signal);
      await operate('upgrade', { id }, newDeadline()).catch((error: unknown) => {
        errors.push(error);
        // This call ends the upgrade if the cluster is unavailable. Otherwise every group would wait for its timeout.
        return operate('list-upgrades', { after: ids.at(-1) ?? 0 }, newDeadline());
      });
      done += 1;
      onProgress?.({ done, total: ids.length });
    }
  };
  // After a failure, the other workers take no further group. The failure is thrown once they have all ended.
  const workers = Array.from({ length: CONCURRENT_GROUPS }, () => work().finally(() => remaining.splice(0)));
  await Promise.allSettled(workers);
  await Promise.all(workers);
  return errors;
}
