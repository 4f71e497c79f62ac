/** The determinism checks of `startNode`. They only log, and never change the outcome of a request. */

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isMissing } from '../../adapters/system/file-io.ts';
import { fileModeFor } from '../../adapters/system/file-modes.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import { systemClock } from '../../base/system/system-ports.ts';
import { resultSamplesSchema } from '../../codec/rpc/node-report.ts';
import { validate } from '../../codec/rpc/schema.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Runtime } from '../../node/runtime/runtime.ts';
import { ApplyGuard } from './apply-guard.ts';
import { ResultSamples } from './result-samples.ts';

/** Holds the result samples. It is not needed for recovery, so it is not synced, and is written only in development. */
const RESULTS_FILE = 'results-1.json';

export class NodeGuard {
  readonly guard: ApplyGuard;
  readonly #nodeId: NodeId;
  readonly #logger: Logger;
  readonly #samples: ResultSamples;
  /** `null` if the samples are not stored. */
  #path: string | null;

  constructor(nodeId: NodeId, directory: string | undefined, logger: Logger) {
    const isDevelopment = process.env['NODE_ENV'] !== 'production';
    this.#nodeId = nodeId;
    this.#logger = logger;
    this.#path = isDevelopment && directory !== undefined ? join(directory, RESULTS_FILE) : null;
    this.#samples = new ResultSamples((message) => logger.error({ nodeId }, message));
    this.guard = new ApplyGuard({
      mode: isDevelopment ? 'report' : 'off',
      clock: systemClock,
      onViolation: (error) => logger.warn({ nodeId, error }, error.message),
      samples: this.#samples,
    });
    this.#load();
  }

  /** Call once the node has replayed its log. */
  connect(runtime: Runtime): void {
    const { timers } = runtime.env;
    const { hooks } = runtime;
    hooks.results = this.#samples;
    let isScheduled = false;
    this.#samples.onChange = () => {
      if (this.#path === null || isScheduled) {
        return;
      }
      isScheduled = true;
      timers.scheduleImmediate(() => {
        isScheduled = false;
        // A node that has stopped no longer holds the lock on its directory.
        if (runtime.stopped === null) {
          this.#store();
        }
      });
    };
  }

  #load(): void {
    try {
      if (this.#path !== null) {
        this.#samples.load(validate(resultSamplesSchema, JSON.parse(readFileSync(this.#path, 'utf8'))));
      }
    } catch (error) {
      if (!isMissing(error)) {
        this.#logger.info(
          { nodeId: this.#nodeId, error },
          `${RESULTS_FILE} is unreadable, so the replay is not checked`,
        );
      }
    }
  }

  #store(): void {
    try {
      if (this.#path !== null) {
        writeFileSync(this.#path, JSON.stringify(this.#samples.toStore()), { mode: fileModeFor(this.#path) });
      }
    } catch (error) {
      this.#path = null;
      this.#logger.warn(
        { nodeId: this.#nodeId, error },
        `cannot write ${RESULTS_FILE}; later results are not recorded`,
      );
    }
  }
}
