/** Backs up a running node again and again. */

import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { StoredSnapshot } from '../ports/snapshot-store.ts';
import type { Logger } from '../ports/telemetry.ts';
import { systemFileSystem } from '../system/system-file-system.ts';
import { systemClock, systemTimers } from '../system/system-ports.ts';
import { type BackupIntoOptions, type BackupIntoReport, backupInto } from './backup-into.ts';
import { newestMs } from './kept-backups.ts';
import type { OfflineOptions } from './work.ts';

/** What is needed of a `ConsensusNode`. */
export interface BackedUpNode {
  read(query: () => null): Promise<unknown>;
  health(): { readonly ready: boolean; readonly reasons: readonly { readonly message: string }[] };
  metrics(): { readonly lastApplied: { readonly index: number } };
  readonly raft: {
    readonly shutdownSignal: AbortSignal;
    readonly runtime: {
      readonly context: {
        readonly nodeId: number;
        readonly logger: Logger;
        readonly identity: { readonly local: { readonly clusterId: string | null } };
      };
    };
    trigger(): { snapshot(): Promise<StoredSnapshot | null> };
  };
}

/** Where the data is, where backups go, and how often. */
export interface StartBackupsOptions extends Omit<BackupIntoOptions, keyof OfflineOptions | 'minIndex' | 'clusterId'> {
  /** From one to the next, also over restarts, ms, at least 1000. Default 86,400,000: a day. */
  readonly everyMs?: number | undefined;
  /**
   * Takes each backup elsewhere, once it is made and was read again: reads `report.file`. When it fails, it is
   * called again, with a newer one once that is due.
   */
  readonly send?: ((report: BackupIntoReport, signal: AbortSignal) => Promise<void>) | undefined;
}

const OPTIONS: OptionNames<StartBackupsOptions> = {
  directory: 'text',
  folder: 'text',
  keepCount: 'count?',
  keepMs: 'count?',
  restoreIn: 'text?',
  everyMs: 'count>=1000?',
  send: 'function?',
};

const DAY_MS = 24 * 60 * 60_000;
/** After a failure, and for timers, which can't wait for months. */
const PAUSE_MAX_MS = 60 * 60_000;
const RETRY_MS = 1000;

/**
 * Makes a backup whenever the newest in the folder is old enough, with all that the node has applied by then, until the
 * node stops. What fails is logged, and tried again after 1 s, 2 s, 4 s, up to an hour. Returns what ends it.
 *
 * Each backup begins with a linearizable read and a health check. A node that is partitioned, removed or otherwise not
 * ready logs an error, writes no backup and deletes none.
 *
 * ```ts
 * startBackups(node, { directory: '/var/lib/orders', folder: '/backups/node-1', keepCount: 14 });
 * ```
 */
export function startBackups(node: BackedUpNode, options: StartBackupsOptions): () => void {
  checkOptionNames('startBackups', options, OPTIONS);
  const ending = new AbortController();
  const signal = AbortSignal.any([ending.signal, node.raft.shutdownSignal]);
  repeat(node, options, signal).catch(() => undefined);
  return () => ending.abort(new Error('no more backups are wanted'));
}

async function repeat(node: BackedUpNode, options: StartBackupsOptions, signal: AbortSignal): Promise<void> {
  const { everyMs = DAY_MS, folder, send } = options;
  const { nodeId, logger } = node.raft.runtime.context;
  let failures = 0;
  // Kept, as a new one for each attempt would soon push out all older ones.
  let unsent: BackupIntoReport | null = null;
  while (!signal.aborted) {
    let pauseMs = Math.min(everyMs, PAUSE_MAX_MS);
    try {
      await systemFileSystem.makeDirectory(folder);
      const names = await systemFileSystem.list(folder);
      const nowMs = systemClock.wallMs();
      const dueMs = (newestMs(names, nowMs) ?? Number.NEGATIVE_INFINITY) + everyMs - nowMs;
      if (dueMs <= 0 || (failures > 0 && unsent === null)) {
        unsent = await backUp(node, options, signal);
      } else {
        pauseMs = Math.min(pauseMs, dueMs);
      }
      if (unsent !== null) {
        await send?.(unsent, signal);
        logger.info({ nodeId, file: unsent.file }, `node ${nodeId} is backed up to ${unsent.file}`);
      }
      unsent = null;
      failures = 0;
    } catch (error) {
      pauseMs = Math.min(pauseMs, RETRY_MS * 2 ** failures);
      failures += 1;
      if (!signal.aborted) {
        logger.error(
          { nodeId, error },
          `no backup of node ${nodeId}: ${error instanceof Error ? error.message : error}`,
        );
      }
    }
    await pause(pauseMs, signal);
  }
}

async function backUp(
  node: BackedUpNode,
  { send: _send, everyMs: _everyMs, ...options }: StartBackupsOptions,
  signal: AbortSignal,
): Promise<BackupIntoReport> {
  const { nodeId, logger, identity } = node.raft.runtime.context;
  await node.read(() => null);
  const { ready, reasons } = node.health();
  if (!ready) {
    throw new Error(`the node is not ready: ${reasons.map(({ message }) => message).join('; ')}`);
  }
  const minIndex = node.metrics().lastApplied.index;
  await node.raft.trigger().snapshot();
  const report = await backupInto({ ...options, minIndex, clusterId: identity.local.clusterId, signal });
  if (report.restoreError !== null) {
    const reason = `the backup ${report.file} was read, but could not be restored as a proof: ${report.restoreError.message}`;
    logger.error({ nodeId, file: report.file, error: report.restoreError }, reason);
  }
  return report;
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      timer.cancel();
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = systemTimers.setTimer(ms, end);
    signal.addEventListener('abort', end);
    if (signal.aborted) {
      end();
    }
  });
}
