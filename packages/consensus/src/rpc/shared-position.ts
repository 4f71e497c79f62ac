/** Read positions from the leader, one question for all reads that wait on this node (thesis §6.4). */

import { ConsensusError } from '../base/errors.ts';
import type { LogId } from '../core/ids.ts';
import type { CallKind, PendingOptions } from '../engine/calls.ts';
import type { Runtime } from '../engine/runtime.ts';

const POSITION: CallKind = Object.freeze({ what: 'asking the leader for a read position', countedAs: 'read' });

/**
 * One question is under way at a time. Reads that arrive meanwhile share the next one: an answer is good only for reads
 * that were there before its question was asked.
 */
export class SharedPosition {
  readonly #runtime: Runtime;
  #waiting: number[] = [];
  #isAsking = false;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  ask(options: PendingOptions): Promise<LogId> {
    return this.#runtime.group.calls.wait(POSITION, options, ({ id }) => {
      this.#waiting.push(id);
      this.#askNext();
    });
  }

  #askNext(): void {
    if (this.#isAsking) {
      return;
    }
    const { group, context } = this.#runtime;
    const { forwarder } = this.#runtime;
    const ids = this.#waiting.filter((id) => group.calls.isWaiting(id));
    this.#waiting = [];
    if (ids.length === 0) {
      return;
    }
    this.#isAsking = true;
    // A leader that does not answer for so long will be replaced.
    forwarder.call('readIndex', {}, { timeoutMs: context.config.electionTimeoutMinMs }).then(
      (readLogId) => this.#settle(() => this.#answer(ids, readLogId)),
      (error: unknown) => this.#settle(() => this.#fail(ids, error)),
    );
  }

  #answer(ids: readonly number[], readLogId: LogId): void {
    for (const id of ids) {
      this.#runtime.group.calls.resolve(id, readLogId);
    }
  }

  /** That the question took too long is no news for those who have more time: they are asked for again. */
  #fail(ids: readonly number[], error: unknown): void {
    if (ConsensusError.is(error) && error.code === 'TIMEOUT') {
      this.#waiting = [...ids, ...this.#waiting];
    } else {
      for (const id of ids) {
        this.#runtime.group.calls.reject(id, error);
      }
    }
  }

  #settle(how: () => void): void {
    this.#isAsking = false;
    how();
    this.#askNext();
  }
}
