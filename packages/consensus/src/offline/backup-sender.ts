/** Passes the newest scheduled backup to the application's `send`, independently of the schedule that writes the backups. */

import { readFile, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isMissing } from '../adapters/system/file-io.ts';
import { abortable, whenAborted } from '../base/abort.ts';
import { TimeoutError } from '../base/errors.ts';
import type { Logger } from '../base/ports/telemetry.ts';
import { isError } from '../base/realm.ts';
import { sleep } from '../base/retry.ts';
import { systemClock, systemTimers } from '../base/system/system-ports.ts';

/**
 * The file in the backup folder that holds the name of the last backup that was sent. If it is lost or incomplete, the newest
 * backup is sent once more.
 */
const LAST_SENT = '.last-sent';

export interface BackupSenderDeps<Report> {
  readonly nodeId: number;
  readonly logger: Logger;
  /** Stops the sender. */
  readonly signal: AbortSignal;
  readonly send: (report: Report, signal: AbortSignal) => Promise<void>;
  /** The shortest time limit of a call of `send`. */
  readonly firstLimitMs: number;
  /** Returns the pause that follows a failure, given the number of failures directly before it. */
  readonly retryPauseMs: (failures: number) => number;
}

interface Offer<Report> {
  readonly file: string;
  /** Returns the argument of `send`. */
  readonly describe: () => Promise<Report>;
  /** Aborts when a newer backup is offered. That ends the pause before a retry, but no call of `send`. */
  readonly replaced: AbortController;
}

/** Sends one backup at a time. A backup that fails is retried until a newer one is offered. */
export class BackupSender<Report> {
  readonly #deps: BackupSenderDeps<Report>;
  #newest: Offer<Report> | null = null;
  /** Resolves once the latest offer has been sent or replaced. Never rejects. */
  #done: Promise<void> = Promise.resolve();
  /**
   * The time limit of the next call. It doubles after each timeout, so that an upload that is merely slow completes
   * eventually. After a success, it is twice that call's duration, which is enough for the next such upload.
   */
  #limitMs: number;

  constructor(deps: BackupSenderDeps<Report>) {
    this.#deps = deps;
    this.#limitMs = deps.firstLimitMs;
    whenAborted(deps.signal, () => this.#newest?.replaced.abort());
  }

  /** Sends the folder's newest backup in the background, unless it has been offered or sent before. */
  offer(file: string, describe: () => Promise<Report>): void {
    if (file === this.#newest?.file || this.#deps.signal.aborted) {
      return;
    }
    this.#newest?.replaced.abort();
    const offer = { file, describe, replaced: new AbortController() };
    this.#newest = offer;
    this.#done = this.#done.then(() => this.#sendUntilReplaced(offer));
  }

  async #sendUntilReplaced({ file, describe, replaced }: Offer<Report>): Promise<void> {
    const { nodeId, logger, signal, retryPauseMs } = this.#deps;
    for (let failures = 0; !replaced.signal.aborted; failures += 1) {
      try {
        const wasSent = (await lastSentIn(dirname(file))) === basename(file);
        if (!wasSent) {
          await this.#sendInTime(file, await describe());
          logger.info({ nodeId, file }, `the backup ${file} of node ${nodeId} was sent`);
          await this.#recordSent(file);
        }
        return;
      } catch (error) {
        if (!signal.aborted) {
          const cause = isError(error) ? error.message : error;
          logger.error({ nodeId, error }, `backup of node ${nodeId} failed: ${file} was not sent: ${cause}`);
        }
      }
      // `sleep` rejects only when the signal aborts.
      await sleep(systemTimers, retryPauseMs(failures), replaced.signal).catch(() => undefined);
    }
  }

  async #sendInTime(file: string, report: Report): Promise<void> {
    const { send, signal, firstLimitMs } = this.#deps;
    signal.throwIfAborted();
    const startMs = systemClock.nowMs();
    const controller = new AbortController();
    const stopListening = whenAborted(signal, () => controller.abort(signal.reason));
    const timer = systemTimers.setTimer(this.#limitMs, () => {
      controller.abort(new TimeoutError(`sending ${basename(file)}`, this.#limitMs, 'it may still arrive'));
      this.#limitMs *= 2;
    });
    try {
      await abortable(Promise.resolve(send(report, controller.signal)), controller.signal);
      this.#limitMs = Math.max(firstLimitMs, 2 * Math.ceil(systemClock.nowMs() - startMs));
    } finally {
      timer.cancel();
      stopListening();
    }
  }

  async #recordSent(file: string): Promise<void> {
    const { nodeId, logger } = this.#deps;
    try {
      await writeFile(join(dirname(file), LAST_SENT), basename(file));
    } catch (error) {
      logger.warn({ nodeId, error }, `cannot record that ${file} was sent, so a restart may send it again`);
    }
  }
}

async function lastSentIn(folder: string): Promise<string | null> {
  try {
    return await readFile(join(folder, LAST_SENT), 'utf8');
  } catch (error) {
    if (isMissing(error)) {
      return null;
    }
    throw error;
  }
}
