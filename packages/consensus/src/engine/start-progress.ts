/** How far a node is that starts: with a long log or a large state that takes its time. */
import type { NodeId } from '../core/ids.ts';
import type { Clock } from '../ports/clock.ts';
import type { Logger } from '../ports/telemetry.ts';

/** How far a node is that is starting. */
export interface StartProgress {
  /** First the newest snapshot is restored, if the state is behind it; then the entries after it are applied. */
  readonly step: 'restore' | 'replay';
  /** Bytes of the snapshot, or entries. */
  readonly done: number;
  readonly total: number;
}

/** A start that is over sooner is not worth telling, and nobody needs to know it more often, ms. */
const INTERVAL_MS = 1000;
/** Lines in the log are for people. */
const LINE_INTERVAL_MS = 10_000;

export interface StartReportParts {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly onStartProgress: (progress: StartProgress) => void;
}

export class StartReport {
  readonly #parts: StartReportParts;
  #toldMs: number;
  #lineMs = Number.NEGATIVE_INFINITY;

  constructor(parts: StartReportParts) {
    this.#parts = parts;
    this.#toldMs = parts.clock.nowMs();
  }

  /** To be called as often as anything is done. */
  note(progress: StartProgress): void {
    const { clock, logger, nodeId, onStartProgress } = this.#parts;
    const nowMs = clock.nowMs();
    if (nowMs - this.#toldMs < INTERVAL_MS) {
      return;
    }
    this.#toldMs = nowMs;
    onStartProgress(progress);
    if (nowMs - this.#lineMs < LINE_INTERVAL_MS) {
      return;
    }
    this.#lineMs = nowMs;
    const { step, done, total } = progress;
    const what = step === 'restore' ? 'bytes of its snapshot are restored' : 'entries of its log are applied';
    logger.info({ nodeId, ...progress }, `node ${nodeId} is starting: ${done} of ${total} ${what}`);
  }
}
