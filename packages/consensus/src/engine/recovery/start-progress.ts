/** Reports the progress of a slow start, to the application and to the log. */

import type { Clock } from '../../base/ports/clock.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import type { NodeId } from '../../core/ids.ts';

/** The progress of a node that is starting. */
export interface StartProgress {
  /**
   * The node first restores the newest snapshot, if its state is older than the snapshot. It then replays the later log
   * entries.
   */
  readonly step: 'restore' | 'replay';
  /** The completed part of the step: bytes for `restore`, entries for `replay`. */
  readonly done: number;
  /** The size of the step, in the same unit as `done`. */
  readonly total: number;
}

/** The minimum time between two callbacks. A start that takes less than this reports nothing. */
const CALLBACK_INTERVAL_MS = 1000;
const LOG_INTERVAL_MS = 10_000;

interface StartProgressDeps {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onStartProgress: (progress: StartProgress) => void;
}

export class StartProgressReporter {
  readonly #deps: StartProgressDeps;
  #lastCallbackMs: number;
  #lastLogMs = Number.NEGATIVE_INFINITY;

  constructor(deps: StartProgressDeps) {
    this.#deps = deps;
    this.#lastCallbackMs = deps.clock.nowMs();
  }

  /** Reports the progress. The output is throttled, so this method may be called after every chunk or batch. */
  report(progress: StartProgress): void {
    const { clock, logger, nodeId, onStartProgress } = this.#deps;
    const nowMs = clock.nowMs();
    if (nowMs - this.#lastCallbackMs < CALLBACK_INTERVAL_MS) {
      return;
    }
    this.#lastCallbackMs = nowMs;
    onStartProgress(progress);
    if (nowMs - this.#lastLogMs < LOG_INTERVAL_MS) {
      return;
    }
    this.#lastLogMs = nowMs;
    const { step, done, total } = progress;
    const unit = step === 'restore' ? 'bytes of its snapshot are restored' : 'entries of its log are applied';
    logger.info({ nodeId, ...progress }, `node ${nodeId} is starting: ${done} of ${total} ${unit}`);
  }
}
