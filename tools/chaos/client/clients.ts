/** Concurrent clients. Each has one operation in flight at a time. */
import assert from 'node:assert/strict';
import { Agent } from 'node:http';
import { setTimeout as delay } from 'node:timers/promises';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type CallOutcome, callNode } from './call-node.ts';
import type { HistoryFile } from './history-file.ts';
import type { ClientSetup, ClientTarget, OperationCounts, ReadLevel, RunningClients } from './protocol.ts';

const LEASE_SHARE = 0.3;

/** The probability of switching nodes after a success. After a failure, a client always switches. */
const MOVE_CHANCE = 0.02;

/** The pause after a failure, so that an operation that fails immediately is not repeated in a tight loop. */
const FAILURE_PAUSE_MS = 50;

/** Attempts for each final read. The cluster is healed by then, but may still be busy. */
const FINAL_ATTEMPTS = 10;
const FINAL_PAUSE_MS = 500;

/** The operations of a workload. */
export interface Operations<Input, Output> {
  next(random: SeededRandom): Input;
  onSuccess?(input: Input, output: Output): void;
  /** Returns those that must succeed through every node of the healed cluster. It is called again for each retry. */
  final(): readonly Input[];
}

export class Clients<Input, Output> implements RunningClients {
  readonly #setup: ClientSetup;
  readonly #history: HistoryFile<Input, Output>;
  readonly #targets: ReadonlyMap<number, ClientTarget>;
  readonly #operations: Operations<Input, Output>;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: Number.POSITIVE_INFINITY });
  readonly #working: readonly Promise<void>[];
  #counts = { ok: 0, failed: 0, unknown: 0 };
  #isStopping = false;

  /** @param targets The nodes by slot. The map is read again before each operation. */
  constructor(
    setup: ClientSetup,
    history: HistoryFile<Input, Output>,
    targets: ReadonlyMap<number, ClientTarget>,
    operations: Operations<Input, Output>,
  ) {
    this.#setup = setup;
    this.#history = history;
    this.#targets = targets;
    this.#operations = operations;
    this.#working = Array.from({ length: setup.clients }, (_, client) => this.#work(client));
  }

  get counts(): OperationCounts {
    return this.#counts;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#working);
  }

  /** Each attempt is a separate operation in the history. */
  async readAll(slot: number): Promise<string | null> {
    const target = this.#targets.get(slot) ?? assert.fail(`slot ${slot} has no node`);
    for (let index = 0, attempt = 1; ; attempt += 1) {
      const input = this.#operations.final()[index];
      if (input === undefined) {
        return null;
      }
      const outcome = await this.#perform(`final ${slot + 1}`, target, input, 'linearizable');
      if (outcome.type === 'ok') {
        index += 1;
        attempt = 0;
      } else if (attempt < FINAL_ATTEMPTS) {
        await delay(FINAL_PAUSE_MS);
      } else {
        return `${JSON.stringify(input)}: ${outcome.code}`;
      }
    }
  }

  async #work(client: number): Promise<void> {
    const { seed, clients, ratePerSecond } = this.#setup;
    const random = new SeededRandom(seed).fork(`client ${client}`);
    const meanMs = (clients * 1000) / ratePerSecond;
    let slot = client;
    let nextMs = performance.now() + random.next() * meanMs;
    while (!this.#isStopping) {
      // A delayed client does not catch up on missed operations, so an outage is not followed by a burst.
      nextMs = Math.max(nextMs, performance.now() - meanMs);
      await delay(Math.max(0, nextMs - performance.now()));
      nextMs += 2 * random.next() * meanMs;
      const slots = [...this.#targets.keys()];
      const target = this.#targets.get(slots[slot % slots.length] ?? 0);
      if (target === undefined) {
        continue;
      }
      const level = random.chance(LEASE_SHARE) ? 'lease' : 'linearizable';
      const outcome = await this.#perform(`c${client + 1}`, target, this.#operations.next(random), level);
      if (outcome.type !== 'ok') {
        await delay(FAILURE_PAUSE_MS);
      }
      if (outcome.type !== 'ok' || random.chance(MOVE_CHANCE)) {
        slot += random.integer(1, slots.length);
      }
    }
  }

  async #perform(process: string, target: ClientTarget, input: Input, level: ReadLevel): Promise<CallOutcome> {
    const { nodeId } = target;
    const { id, open } = this.#history.invoke(process, input, { nodeId, level });
    const outcome = await callNode({ id, input, level }, { agent: this.#agent, target, run: this.#setup.run });
    this.#counts = { ...this.#counts, [outcome.type]: this.#counts[outcome.type] + 1 };
    if (outcome.type === 'ok') {
      // Safe: the node runs the same workload.
      const output = outcome.output as Output;
      this.#history.end(() => open.ok(output), {});
      this.#operations.onSuccess?.(input, output);
    } else {
      this.#history.end(() => (outcome.type === 'failed' ? open.fail() : open.unknown()), { code: outcome.code });
    }
    return outcome;
  }
}
