/**
 * Runs one `Uploader` per term. It runs on the application thread, because a store cannot be passed to another thread,
 * and therefore polls the leadership. Noticing a lost leadership late is harmless: see format.ts.
 */
import { after, pause } from '../system/pause.ts';
import { Uploader, type UploaderDeps } from './uploader.ts';

/** The longest time between two checks of the leadership. It bounds what a failover adds to the lag. */
const CHECK_INTERVAL_MAX_MS = 250;

export class ContinuousBackup {
  readonly #deps: UploaderDeps;
  #uploader: Uploader | null = null;
  #lastEnded: Promise<void> = Promise.resolve();

  /** Runs until the database is closed. */
  constructor(deps: UploaderDeps) {
    this.#deps = deps;
    this.#run().catch((error: unknown) => {
      if (!deps.state.closed.aborted) {
        deps.logger.error({ error }, `the continuous backup has stopped: ${error}`);
      }
    });
  }

  /** Stores the latest transactions before a shutdown. Gives up after `timeoutMs`, and never rejects. */
  async finish(timeoutMs: number): Promise<void> {
    const { promise: timedOut, resolve } = Promise.withResolvers<string>();
    const cancelTimer = after(timeoutMs, () => resolve(`the store did not respond within ${timeoutMs} ms`));
    const problem = await Promise.race([this.#finishUploader().catch(String), timedOut]).finally(cancelTimer);
    if (problem !== null) {
      this.#deps.logger.warn({}, `closing although the backup may lack the latest transactions: ${problem}`);
    }
  }

  async #finishUploader(): Promise<string | null> {
    await this.#followLeadership();
    const uploader = this.#uploader;
    if (uploader?.leadership.isLeader !== true) {
      return null;
    }
    uploader.finish();
    await uploader.ended;
    return uploader.status.problem;
  }

  async #run(): Promise<void> {
    const { config, state } = this.#deps;
    try {
      for (;;) {
        await this.#followLeadership();
        await pause(Math.min(config.intervalMs, CHECK_INTERVAL_MAX_MS), state.closed);
      }
    } finally {
      this.#uploader?.stop();
    }
  }

  async #followLeadership(): Promise<void> {
    const leadership = await this.#deps.log.report(this.#uploader?.status ?? { lagMs: 0, problem: null });
    const before = this.#uploader?.leadership;
    const isUnchanged = leadership?.term === before?.term && leadership?.isLeader === before?.isLeader;
    if (isUnchanged || this.#deps.state.closed.aborted) {
      return;
    }
    this.#uploader?.stop();
    this.#uploader = leadership && new Uploader(this.#deps, leadership, this.#lastEnded);
    this.#lastEnded = this.#uploader?.ended ?? this.#lastEnded;
  }
}
