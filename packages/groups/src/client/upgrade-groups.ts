/**
 * `GroupClient.upgrade`: wakes the groups that depend on an earlier release of the application. A hibernating group
 * runs no code. Once awake, it migrates to the request version that the cluster now uses, and saves a snapshot.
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
  const ids = await listGroupsToUpgrade(deps, newDeadline);
  let errors = await wakeAll(deps, ids, options, newDeadline);
  let fewestLeft = { count: ids.length, atMs: clock.nowMs() };
  while (fewestLeft.count > 0) {
    await sleep(timers, POLL_MS, signal);
    const left = await listGroupsToUpgrade(deps, newDeadline);
    const migrationErrors = errors.filter((error) => ConsensusError.is(error) && error.code === 'MIGRATION_FAILED');
    const areOnlyFailedGroupsLeft = left.length > 0 && left.length <= migrationErrors.length;
    if (areOnlyFailedGroupsLeft) {
      const what = `${left.length} of ${ids.length} groups cannot be upgraded, and the status lists them`;
      throw new MigrationFailedError(`${what}: ${thrownOf(migrationErrors[0]).message}`);
    }
    if (left.length < fewestLeft.count) {
      fewestLeft = { count: left.length, atMs: clock.nowMs() };
    } else if (clock.nowMs() - fewestLeft.atMs < timeoutMs) {
      // The remaining groups are woken again, because one of their replicas may have missed the first wake.
      errors = await wakeAll(deps, left, { ...options, onProgress: undefined }, newDeadline);
    } else {
      const cause = errors.length === 0 ? 'check the status for failed replicas' : thrownOf(errors[0]).message;
      throw new TimeoutError('the upgrade', timeoutMs, `${left.length} of ${ids.length} groups are left (${cause})`);
    }
  }
  return { groupCount: ids.length };
}

async function listGroupsToUpgrade({ operate }: UpgradeDeps, newDeadline: () => Deadline): Promise<number[]> {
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
  let wakeAtMs = clock.nowMs();
  const work = async (): Promise<void> => {
    for (;;) {
      const id = remaining.pop();
      if (id === undefined) {
        return;
      }
      const nowMs = clock.nowMs();
      wakeAtMs = Math.max(wakeAtMs + 1000 / groupsPerSecond, nowMs);
      await sleep(timers, wakeAtMs - nowMs, signal);
      await operate('upgrade', { id }, newDeadline()).catch((error: unknown) => {
        errors.push(error);
        // Checks that the cluster still responds; the result is unused. If it does not, this call throws and ends the
        // upgrade. Otherwise each remaining group would wait for its own timeout.
        return operate('list-upgrades', { after: ids.at(-1) ?? 0 }, newDeadline());
      });
      done += 1;
      onProgress?.({ done, total: ids.length });
    }
  };
  // A worker that fails empties `remaining`, which stops the others. Its error is thrown once they have all ended.
  const workers = Array.from({ length: CONCURRENT_GROUPS }, () => work().finally(() => remaining.splice(0)));
  await Promise.allSettled(workers);
  await Promise.all(workers);
  return errors;
}
