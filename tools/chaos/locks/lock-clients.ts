/** Clients that compete for one lock, write while they hold it, and occasionally crash without releasing it. */

import { setTimeout as delay } from 'node:timers/promises';
import { ConsensusError } from 'zlayer-consensus';
import { CoordinationError, type HeldLock, KeysClient } from 'zlayer-coordination';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { tokenOf } from '../cleanup/run-id.ts';
import { NOT_APPLIED } from '../client/call-node.ts';
import type { HistoryFile, RecordedOperation } from '../client/history-file.ts';
import type { ClientSetup, OperationCounts } from '../client/protocol.ts';
import { GUARDED, type LockInput, seenIn, textOf } from './lock-history.ts';

const WRITES_MAX = 10;
const PAUSE_MS_MAX = 50;
const TTL_MS = [1500, 3000] as const;

/** The probability that a holder disconnects without releasing. The others must wait for its lease to expire. */
const CRASH_CHANCE = 0.05;

/** The probability that a client writes again after releasing the lock, when another client may hold it. */
const LATE_CHANCE = 0.3;
const LATE_MS_MAX = 500;

const WRITE_MS = 3000;
const FAILURE_PAUSE_MS = 50;
const CATCH_UP_MS = 30_000;

interface Holder {
  readonly held: HeldLock;
  readonly end: () => void;
}

export class LockClients {
  readonly #setup: ClientSetup;
  readonly #history: HistoryFile<LockInput, null>;
  readonly #stopping = new AbortController();
  readonly #watcher: KeysClient;
  readonly #working: readonly Promise<void>[];
  #counts = { ok: 0, failed: 0, unknown: 0 };
  #holder: Holder | null = null;
  #lastSeen = '';
  #watchFailure: string | null = null;

  constructor(setup: ClientSetup, history: HistoryFile<LockInput, null>) {
    this.#setup = setup;
    this.#history = history;
    this.#watcher = this.#connect();
    this.#watch().catch((error: unknown) => {
      this.#watchFailure = String(error);
    });
    this.#working = Array.from({ length: setup.clients }, (_, client) => this.#work(client));
  }

  get counts(): OperationCounts {
    return this.#counts;
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#working);
  }

  /** Waits until the watch has delivered the latest write. Resolves with `null`, or with the reason for a failure. */
  async readAll(): Promise<string | null> {
    const deadlineMs = performance.now() + CATCH_UP_MS;
    let problem = 'the watch did not deliver the latest write';
    while (performance.now() < deadlineMs && this.#watchFailure === null) {
      try {
        const newest = await this.#watcher.get(GUARDED);
        if (newest === null || newest.value.toString() === this.#lastSeen) {
          return null;
        }
      } catch (error) {
        problem = String(error);
      }
      await delay(FAILURE_PAUSE_MS);
    }
    return this.#watchFailure ?? problem;
  }

  #connect(): KeysClient {
    const { endpoints, run } = this.#setup;
    return new KeysClient({ endpoints, authToken: tokenOf(run), clusterName: 'chaos' });
  }

  async #watch(): Promise<void> {
    for await (const { events } of this.#watcher.watch(GUARDED, { fromRevision: 1 })) {
      for (const { item } of events) {
        this.#lastSeen = `${item?.value}`;
        const { open } = this.#history.invoke('watch', seenIn(this.#lastSeen), {});
        this.#history.end(() => open.ok(null), {});
      }
    }
  }

  async #work(client: number): Promise<void> {
    const name = `c${client + 1}`;
    const random = new SeededRandom(this.#setup.seed).fork(`client ${client}`);
    const { signal } = this.#stopping;
    let keys = this.#connect();
    while (!signal.aborted) {
      const willCrash = random.chance(CRASH_CHANCE);
      let last: HeldLock | null = null;
      try {
        await keys.lock(GUARDED, { ttlMs: random.integer(...TTL_MS), signal }, async (held) => {
          last = held;
          await this.#hold(name, keys, held, random);
          if (willCrash) {
            await keys.client.close();
          }
          this.#release(held);
        });
      } catch {
        // The lock was lost or never acquired. Under injected faults, any error is expected here.
        await delay(FAILURE_PAUSE_MS);
      }
      if (willCrash) {
        keys = this.#connect();
      }
      if (last !== null && random.chance(LATE_CHANCE)) {
        await delay(random.below(LATE_MS_MAX));
        await this.#write(name, keys, last);
      }
    }
    await keys.close();
  }

  async #hold(name: string, keys: KeysClient, held: HeldLock, random: SeededRandom): Promise<void> {
    // Reading `signal` re-checks the lease, so the previous holder detects a loss even if its timer has not fired.
    if (this.#holder?.held.signal.aborted === true) {
      this.#release(this.#holder.held);
    }
    const { open } = this.#history.invoke(`${name} lock`, { type: 'hold', token: held.token }, {});
    this.#holder = { held, end: () => this.#history.end(() => open.ok(null), {}) };
    const writes = random.integer(1, WRITES_MAX);
    for (let count = 0; count < writes && !held.signal.aborted; count += 1) {
      await this.#write(name, keys, held);
      await delay(random.below(PAUSE_MS_MAX));
    }
  }

  /** Records that the client no longer considers itself the holder. */
  #release(held: HeldLock): void {
    if (this.#holder?.held === held) {
      this.#holder.end();
      this.#holder = null;
    }
  }

  async #write(name: string, keys: KeysClient, held: HeldLock): Promise<void> {
    const { token } = held;
    const write = this.#history.invoke(name, { type: 'write', token }, {});
    try {
      await keys.put(GUARDED, textOf(write.id, token), { lock: held, timeoutMs: WRITE_MS });
      this.#end(write, 'ok', {});
    } catch (error) {
      const code = error instanceof CoordinationError || ConsensusError.is(error) ? error.code : 'UNEXPECTED';
      const isRejected =
        error instanceof CoordinationError ||
        (ConsensusError.is(error) && (error.retry === 'safe' || NOT_APPLIED.has(error.code)));
      this.#end(write, isRejected ? 'failed' : 'unknown', { code });
    }
  }

  #end({ open }: RecordedOperation<null>, type: keyof OperationCounts, notes: { readonly code?: string }): void {
    this.#counts = { ...this.#counts, [type]: this.#counts[type] + 1 };
    const end = { ok: () => open.ok(null), failed: () => open.fail(), unknown: () => open.unknown() };
    this.#history.end(end[type], notes);
  }
}
