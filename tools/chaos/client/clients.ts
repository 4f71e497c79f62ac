/** Concurrent clients. Each has one operation in flight at a time. */
import { Agent } from 'node:http';
import { setTimeout as delay } from 'node:timers/promises';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type CallOutcome, callNode } from './call-node.ts';
import type { HistoryFile } from './history-file.ts';
import type { ClientSetup, ClientTarget, OperationCounts } from './protocol.ts';
import { type ClientInput, type ClientOutput, isRead, type OperationRequest, type ReadLevel } from './protocol.ts';
import { Workload } from './workload.ts';

/** The probability of switching nodes after a success. After a failure, a client always switches. */
const MOVE_CHANCE = 0.02;

/** The pause after a failure, so that an operation that fails immediately is not repeated in a tight loop. */
const FAILURE_PAUSE_MS = 50;

/** Attempts for each final read. The cluster is healed by then, but may still be busy. */
const FINAL_ATTEMPTS = 10;
const FINAL_PAUSE_MS = 500;

export class Clients {
  readonly #setup: ClientSetup;
  readonly #history: HistoryFile;
  readonly #targets: Map<number, ClientTarget>;
  readonly #workload: Workload;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: Number.POSITIVE_INFINITY });
  readonly #working: readonly Promise<void>[];
  #counts = { ok: 0, failed: 0, unknown: 0 };
  #isStopping = false;

  /** @param targets The nodes by slot. The map is read again before each operation. */
  constructor(setup: ClientSetup, history: HistoryFile, targets: Map<number, ClientTarget>) {
    this.#setup = setup;
    this.#history = history;
    this.#targets = targets;
    this.#workload = new Workload(setup.seed);
    this.#working = Array.from({ length: setup.clients }, (_, client) => this.#work(client));
  }

  get counts(): OperationCounts {
    return this.#counts;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#working);
  }

  /** Lists every key that was ever written, through the node in this slot. */
  async readAll(slot: number): Promise<{ readonly lists: number; readonly problem: string | null }> {
    const { prefixes } = this.#workload;
    for (const prefix of prefixes) {
      const problem = await this.#readFinally(slot, prefix);
      if (problem !== null) {
        return { lists: prefixes.length, problem };
      }
    }
    return { lists: prefixes.length, problem: null };
  }

  /** Retries a list until it succeeds. Each attempt is a separate operation in the history. */
  async #readFinally(slot: number, prefix: string): Promise<string | null> {
    let problem = 'unknown node';
    for (let attempt = 0; attempt < FINAL_ATTEMPTS; attempt += 1) {
      const target = this.#targets.get(slot);
      if (target === undefined) {
        return problem;
      }
      const input: ClientInput = { type: 'list', prefix };
      const outcome = await this.#perform(`final ${slot + 1}`, target, { input, level: 'linearizable' });
      if (outcome.type === 'ok') {
        return null;
      }
      problem = `list ${prefix} through node ${target.nodeId}: ${outcome.code}`;
      await delay(FINAL_PAUSE_MS);
    }
    return problem;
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
      const outcome = await this.#perform(`c${client + 1}`, target, this.#workload.next());
      if (outcome.type !== 'ok') {
        await delay(FAILURE_PAUSE_MS);
      }
      if (outcome.type !== 'ok' || random.chance(MOVE_CHANCE)) {
        slot += random.integer(1, slots.length);
      }
    }
  }

  async #perform(
    process: string,
    target: ClientTarget,
    { input, level }: { readonly input: ClientInput; readonly level: ReadLevel },
  ): Promise<CallOutcome> {
    const { nodeId } = target;
    const { id, open } = this.#history.invoke(process, input, isRead(input) ? { nodeId, level } : { nodeId });
    const operation: OperationRequest = { id, input, level };
    const outcome = await callNode(operation, { agent: this.#agent, target, run: this.#setup.run });
    this.#counts = { ...this.#counts, [outcome.type]: this.#counts[outcome.type] + 1 };
    if (outcome.type === 'ok') {
      this.#history.end(() => open.ok(outcome.output), {});
      this.#see(input, outcome.output);
    } else {
      this.#history.end(() => (outcome.type === 'failed' ? open.fail() : open.unknown()), { code: outcome.code });
    }
    return outcome;
  }

  #see(input: ClientInput, output: ClientOutput): void {
    if (input.type === 'get') {
      this.#workload.see(input.key, output);
    } else if (input.type === 'put') {
      this.#workload.see(input.key, input.value);
    } else if (input.type === 'cas' && output === true) {
      this.#workload.see(input.key, input.to);
    }
  }
}
