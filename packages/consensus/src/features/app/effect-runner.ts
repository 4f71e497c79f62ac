/**
 * Runs effects on the leader, and records each outcome in the log. An effect stays in its table until its success is
 * applied, so the next leader runs exactly those whose success was not committed.
 */

import { abortable } from '../../base/abort.ts';
import { Deadline, NO_OPTIONS } from '../../base/deadline.ts';
import { ConsensusError, PeerRefusedError, TimeoutError } from '../../base/errors.ts';
import { thrownOf } from '../../base/ports/apply-function.ts';
import { fixedPause, isTransient, retry } from '../../base/retry.ts';
import { Proposer } from '../../node/proposer.ts';
import type { AnyEffect } from './registry.ts';
import type { Replica } from './replica.ts';
import type { SystemRequest } from './requests.ts';
import { type EffectRow, effectTable, emittedEffects, type ReadTables, unpack } from './tables.ts';

interface Job {
  readonly name: string;
  readonly effect: AnyEffect;
  readonly row: EffectRow;
  readonly controller: AbortController;
}

/** The stored message of a failure is cut to this length. */
const ERROR_LENGTH_MAX = 500;

export class EffectRunner {
  readonly #replica: Replica;
  readonly #proposer: Proposer;
  readonly #wake: () => void;
  /** By effect name and key. A job stays here until its outcome is applied, even if this node stops leading. */
  readonly #running: ReadonlyMap<string, Map<string, Job>>;
  /** The effects without a handler that have been reported. */
  readonly #missing = new Set<string>();

  constructor(replica: Replica, wake: () => void) {
    this.#replica = replica;
    this.#proposer = new Proposer(replica.runtime);
    this.#wake = wake;
    this.#running = new Map([...replica.registry.effects.keys()].map((name) => [name, new Map()]));
  }

  get isBusy(): boolean {
    return [...this.#running.values()].some(({ size }) => size > 0);
  }

  /** Aborts the signals of the running effects, because this node no longer leads. */
  abort(): void {
    const { runtime } = this.#replica;
    for (const jobs of this.#running.values()) {
      for (const { controller } of jobs.values()) {
        controller.abort(runtime.stopped ?? runtime.group.notLeader());
      }
    }
  }

  /** Starts the effects that are due. Returns the time of the next retry, or `Infinity` if `wake` will be called first. */
  poll(nowMs: number): number {
    const { runtime, store } = this.#replica;
    const due: Job[] = [];
    const nextMs = store.readTables((tables) =>
      Math.min(...emittedEffects(tables).map((name) => this.#collect(tables, name, nowMs, due))),
    );
    for (const job of due) {
      this.#run(job).catch((error: unknown) => runtime.fail(error));
    }
    return nextMs;
  }

  /** Reserves the free slots of one effect. Retries that are due come first, so that new effects cannot starve them. */
  #collect(tables: ReadTables, name: string, nowMs: number, due: Job[]): number {
    const [effect, running] = [this.#replica.registry.effects.get(name), this.#running.get(name)];
    const [failing, pending] = [effectTable('failing', name), effectTable('pending', name)];
    let nextMs = Number.POSITIVE_INFINITY;
    if (effect === undefined || running === undefined) {
      this.#reportMissing(name, tables.size(failing) + tables.size(pending));
      return nextMs;
    }
    for (const table of [failing, pending]) {
      for (const { key, dueMs } of tables.earliest(table)) {
        if (running.size >= (effect.concurrency ?? 16)) {
          break;
        }
        if (table === failing && dueMs > nowMs) {
          nextMs = dueMs;
          break;
        }
        const row = running.has(key) ? undefined : tables.get(table, key);
        if (row !== undefined) {
          const job = { name, effect, row, controller: new AbortController() };
          running.set(key, job);
          due.push(job);
        }
      }
    }
    return nextMs;
  }

  #reportMissing(effect: string, count: number): void {
    if (count > 0 && !this.#missing.has(effect)) {
      this.#missing.add(effect);
      this.#replica.runtime.env.events.emit({ type: 'effect-unhandled', effect });
    }
  }

  async #run(job: Job): Promise<void> {
    const outcome = await this.#attempt(job);
    if (outcome !== null && 'result' in outcome) {
      await this.#succeed(job, outcome.result);
    } else if (outcome !== null) {
      await this.#fail(job, outcome.error, job.row.failures + 1 >= (job.effect.maxAttempts ?? 20));
    }
    this.#running.get(job.name)?.delete(job.row.key);
    this.#replica.runtime.waiters.onChange();
    this.#wake();
  }

  /** Resolves with `null` if the attempt failed after a leader change aborted it. That does not count as a failure. */
  async #attempt({ name, effect, row, controller }: Job): Promise<{ result: unknown } | { error: unknown } | null> {
    const { timers, stopSignal } = this.#replica.runtime.env;
    const { timeoutMs = 30_000 } = effect;
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    let isTimedOut = false;
    // A handler may ignore its signal, so the timeout does not wait for it.
    const timer = timers.setTimer(timeoutMs, () => {
      const error = new TimeoutError(`the effect '${name}'`, timeoutMs, 'it may still take effect');
      isTimedOut = !controller.signal.aborted;
      reject(error);
      controller.abort(error);
    });
    const context = { key: row.key, signal: controller.signal, attempt: row.failures + 1 };
    (async () => await effect.run(unpack(row.input), context))().then(resolve, reject);
    try {
      return { result: await abortable(promise, stopSignal) };
    } catch (error) {
      return stopSignal.aborted || (controller.signal.aborted && !isTimedOut) ? null : { error };
    } finally {
      timer.cancel();
    }
  }

  async #succeed(job: Job, returned: unknown): Promise<void> {
    const { name: effect, row } = job;
    const command = this.#activeNameOf(job.effect.onResult);
    const result = command === null ? undefined : returned;
    try {
      await this.#record({ system: 'succeed', effect, key: row.key, id: row.id, command, result });
    } catch (cause) {
      // Another attempt would repeat the work, and its result would fail in the same way.
      const message = `the effect succeeded, but its result cannot be recorded: ${thrownOf(cause).message}`;
      await this.#fail(job, new Error(message, { cause }), true);
    }
  }

  async #fail({ name, effect, row }: Job, error: unknown, isDead: boolean): Promise<void> {
    const { events, random, stopSignal } = this.#replica.runtime.env;
    const { backoffMs = 1000, maxBackoffMs = 300_000 } = effect;
    const { key, id, failures } = row;
    stopSignal.throwIfAborted();
    events.emit({ type: 'effect-failed', effect: name, key, attempt: failures + 1, isDead, error });
    const pauseMs = Math.min(maxBackoffMs, backoffMs * 2 ** failures);
    await this.#record({
      system: 'fail',
      effect: name,
      key,
      id,
      command: isDead ? this.#activeNameOf(effect.onDead) : null,
      error: thrownOf(error).message.slice(0, ERROR_LENGTH_MAX).toWellFormed(),
      retryAfterMs: isDead ? null : Math.ceil(pauseMs * (1 - random.next() / 2)),
    });
  }

  #activeNameOf(command: unknown): string | null {
    const { registry, runtime } = this.#replica;
    return registry.activeNameOf(command, runtime.stateMachine.version);
  }

  /** Proposes an outcome until it is applied, through the next leader if necessary. */
  async #record(request: SystemRequest): Promise<void> {
    const { clock, timers, config, stopSignal } = this.#replica.runtime.env;
    const untilStopped = new Deadline(clock, { signal: stopSignal }, Number.POSITIVE_INFINITY);
    // The leader refuses a node that has been removed, which says nothing about the effect or its result.
    const shouldRetry = (error: unknown): boolean => isTransient(error) || error instanceof PeerRefusedError;
    try {
      await retry(untilStopped, fixedPause(timers, config.heartbeatIntervalMs, shouldRetry), () =>
        this.#proposer.propose(request, NO_OPTIONS, () => undefined),
      );
    } catch (error) {
      // If `onResult` or `onDead` threw, the outcome is recorded, and every node has emitted `request-failed`.
      if (!(ConsensusError.is(error) && error.code === 'APPLY_FAILED')) {
        throw error;
      }
    }
  }
}
