/** Drives the state machine of a typed application without a node. */
import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { AppHost, NodeApp } from 'zlayer-consensus/app';
import type { Timers } from '../../src/base/ports/clock.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { systemTimers } from '../../src/base/system/system-ports.ts';
import { NO_MEMBERSHIP } from '../../src/core/membership/membership.ts';
import { readUnguarded } from '../../src/journal/journal.ts';

const APPLIED = { lastApplied: { term: 1, index: 1 }, lastTimeMs: 0, membership: NO_MEMBERSHIP };

/** Every timer fires in the next turn, so a snapshot's rests take no time. */
const HASTY_TIMERS: Timers = {
  ...systemTimers,
  setTimer(_delayMs, callback) {
    void nextTurn().then(callback);
    return { cancel: () => undefined };
  },
};

export class DrivenApp<State> {
  readonly machine: StateMachine<unknown, unknown, State>;
  readonly responses: unknown[] = [];
  #index = 0;

  private constructor(machine: StateMachine<unknown, unknown, State>) {
    this.machine = machine;
  }

  static async open<State>(app: NodeApp<State, unknown>, host: AppHost = {}): Promise<DrivenApp<State>> {
    const { stateMachine } = app.instantiate({ timers: HASTY_TIMERS, ...host });
    await stateMachine.open({ nodeId: 1, clusterId: null, instanceId: 'test', clusterName: 'test' });
    return new DrivenApp(stateMachine);
  }

  /** Returns a promise only if a request has to wait, or is a migration. */
  apply(requests: readonly unknown[], clusterVersion = 7): void | Promise<void> {
    const queue = [...requests];
    const next = () => {
      this.#index += 1;
      const context = { logId: { term: 1, index: this.#index }, timeMs: 0, version: 1, nonce: 0 };
      return queue.length === 0 ? null : { request: queue.shift(), context };
    };
    return this.machine.apply({
      next,
      respond: (response) => void this.responses.push(response),
      applied: APPLIED,
      clusterVersion,
      changedRecords: () => [],
      reportDifference: assert.fail,
    });
  }

  /** Calls `query` with the original objects. */
  inspect<T>(query: (state: State) => T): T {
    return this.machine.read?.((view) => readUnguarded(view, query)) as T;
  }

  /** Starts a snapshot, of which each call of `readChunk` encodes a part. */
  async snapshot() {
    const snapshot = await this.machine.snapshot(APPLIED);
    const iterator = snapshot.chunks()[Symbol.asyncIterator]();
    const chunks: Uint8Array[] = [];
    const readChunk = async (): Promise<boolean> => {
      const next = await iterator.next();
      chunks.push(next.value ?? new Uint8Array());
      return next.done !== true;
    };
    const readAll = async (): Promise<Buffer> => {
      for (let hasMore = true; hasMore;) {
        hasMore = await readChunk();
      }
      return Buffer.concat(chunks);
    };
    return { snapshot, readChunk, readAll };
  }

  async bytes(): Promise<Buffer> {
    return (await this.snapshot()).readAll();
  }

  async restore(bytes: Uint8Array): Promise<void> {
    const meta = { id: 'a', lastLogId: APPLIED.lastApplied, lastTimeMs: 0, membership: NO_MEMBERSHIP };
    async function* chunks(): AsyncGenerator<Uint8Array, void> {
      yield bytes;
    }
    await this.machine.restore(meta, this.machine.snapshotFormat?.ids[0] ?? '', chunks());
  }
}
