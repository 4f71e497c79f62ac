/** One replica of an application on a running node. It is shared by the node's calls, timers and effects. */

import { BusyError } from '../../base/errors.ts';
import type { AppStatus } from '../../base/telemetry/metrics.ts';
import type { LogIndex } from '../../core/ids.ts';
import type { NodeHandle } from '../../node/node-handle.ts';
import type { Executor } from './executor.ts';
import type { AnyCommand, Registry } from './registry.ts';
import { type AppStore, effectTable, emittedEffects, firstRow, type ReadTables, TIMERS } from './tables.ts';

export interface ReplicaDeps {
  readonly handle: NodeHandle;
  readonly registry: Registry;
  readonly executor: Executor;
  readonly store: AppStore<unknown>;
}

export class Replica {
  readonly handle: NodeHandle;
  readonly registry: Registry;
  readonly executor: Executor;
  readonly store: AppStore<unknown>;
  #status: AppStatus = { pendingTimers: 0, nextTimerMs: null, effects: [] };
  #statusIndex: LogIndex | null = null;

  constructor({ handle, registry, executor, store }: ReplicaDeps) {
    this.handle = handle;
    this.registry = registry;
    this.executor = executor;
    this.store = store;
  }

  /** Never throws. Once the node has stopped, returns the last status that was read. */
  status(): AppStatus {
    const { handle } = this;
    if (handle.stopped === null && handle.appliedLogId.index !== this.#statusIndex) {
      try {
        this.#status = this.store.readTables((tables) => statusOf(tables, this.registry));
        this.#statusIndex = handle.appliedLogId.index;
      } catch (error) {
        handle.env.fail(error);
      }
    }
    return this.#status;
  }

  /**
   * Checks that a command may be proposed now. The limits are checked here and not in `apply`, where a failure would
   * leave an in-memory state half changed. Commands that are already in flight can therefore exceed them.
   * @param isTimer - True if a timer fired the command. `maxTimers` is then doubled, so that a full table can drain.
   * @throws BusyError
   */
  admit(name: string, { sinceVersion = 1 }: AnyCommand, isTimer = false): void {
    this.handle.assertRunning();
    const { maxEffects } = this.registry.limits;
    const maxTimers = this.registry.limits.maxTimers * (isTimer ? 2 : 1);
    if (sinceVersion > 1 && this.handle.requestVersion < sinceVersion) {
      throw new BusyError(
        'version',
        `the command '${name}' needs request version ${sinceVersion}; upgrade all members`,
      );
    }
    if (this.executor.addsTimers.has(name) && this.store.readTables((tables) => tables.size(TIMERS)) >= maxTimers) {
      throw new BusyError('maxTimers', `the command '${name}' adds timers, and ${maxTimers} are pending (maxTimers)`);
    }
    if (this.executor.addsEffects.has(name) && this.#effectCount() >= maxEffects) {
      const message = `the command '${name}' emits effects, and ${maxEffects} are pending or dead (maxEffects)`;
      throw new BusyError('maxEffects', message);
    }
  }

  #effectCount(): number {
    return this.status().effects.reduce((sum, { pending, failing, dead }) => sum + pending + failing + dead, 0);
  }
}

function statusOf(tables: ReadTables, registry: Registry): AppStatus {
  const names = new Set([...registry.effects.keys(), ...emittedEffects(tables)]);
  const effects = [...names].sort().map((name) =>
    Object.freeze({
      name,
      pending: tables.size(effectTable('pending', name)),
      failing: tables.size(effectTable('failing', name)),
      dead: tables.size(effectTable('dead', name)),
    }),
  );
  const nextTimerMs = firstRow(tables, TIMERS)?.dueMs ?? null;
  return Object.freeze({ pendingTimers: tables.size(TIMERS), nextTimerMs, effects: Object.freeze(effects) });
}
