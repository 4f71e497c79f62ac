/** One run of chaos on hosts of groups: calls and faults at the same time, then the checks of the healed cluster. */

import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { HistoryRecorder } from 'zlayer-consensus-testing';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { RpcError } from '../../shared/rpc.ts';
import type { ListInput } from '../../simulator/groups/list-model.ts';
import type { HostReport } from './host-process.ts';
import { COMMAND_TIMEOUT_MS, type HostProcess, type HostProcesses } from './host-processes.ts';

const KEYS = Array.from({ length: 16 }, (_, position) => `key-${position}`);
const CALLER_COUNT = 8;
const REPLICATION_FACTOR = 3;

/** The limit for each check of the healed cluster. */
const HEAL_LIMIT_MS = 120_000;

/** A run goes through these in a random order, and completes its first round even if that exceeds its duration. */
const FAULTS = ['kill-one', 'kill-two', 'kill-all', 'pause'] as const;

/** The healed cluster did not pass a check in time. */
export class LivenessError extends Error {}

export class GroupsRun {
  readonly history: HistoryRecorder<ListInput, string> = new HistoryRecorder();
  readonly counts = { ok: 0, failed: 0, unknown: 0, kills: 0, pauses: 0, drains: 0, moves: 0 };
  readonly #hosts: HostProcesses;
  readonly #random: SeededRandom;
  readonly #moved = new Set<string>();
  #callCount = 0;
  #isCalling = true;

  constructor(hosts: HostProcesses, random: SeededRandom) {
    this.#hosts = hosts;
    this.#random = random;
  }

  /** @throws LivenessError, or RpcError if a host fails to start or a call ends with an undocumented error */
  async run(durationMs: number): Promise<void> {
    const hosts = this.#hosts;
    await Promise.all(hosts.ids.map((id) => hosts.start(id)));
    await this.#writeEveryGroup();
    const callers = Array.from({ length: CALLER_COUNT }, (_, caller) => this.#keepCalling(this.#random.fork(caller)));
    await Promise.all([this.#injectFaults(this.#random.fork('faults'), durationMs), ...callers]);
    await this.#writeEveryGroup();
    for (const host of hosts.up) {
      await Promise.all(KEYS.map((key) => this.#untilOk(host, 'read', key)));
    }
    await this.#until(async () => problemsIn(await this.#reports()));
  }

  async #injectFaults(random: SeededRandom, durationMs: number): Promise<void> {
    const hosts = this.#hosts;
    const endMs = performance.now() + durationMs;
    do {
      for (const fault of random.shuffle(FAULTS)) {
        await this.#drain(random.pick(hosts.ids));
        // The mover begins within an election timeout, so the fault often interrupts moves.
        await sleep(random.between(0, 1000));
        await this.#reports();
        const victims = random
          .shuffle(hosts.up)
          .slice(0, { 'kill-one': 1, 'kill-two': 2, 'kill-all': 5, pause: 1 }[fault]);
        const forMs = random.between(0, 1500);
        await Promise.all(
          victims.map((host) => (fault === 'pause' ? this.#pause(host, forMs) : this.#kill(host, forMs))),
        );
      }
    } while (performance.now() < endMs);
    this.#isCalling = false;
  }

  async #kill(host: HostProcess, forMs: number): Promise<void> {
    this.counts.kills += 1;
    await this.#hosts.kill(host);
    await sleep(forMs / 4);
    await this.#hosts.start(host.id);
  }

  async #pause({ child }: HostProcess, forMs: number): Promise<void> {
    this.counts.pauses += 1;
    child.kill('SIGSTOP');
    await sleep(forMs);
    child.kill('SIGCONT');
  }

  async #drain(id: number): Promise<void> {
    const { rpc } = this.#random.pick(this.#hosts.up);
    await this.#until(() =>
      rpc.call('drain', id, COMMAND_TIMEOUT_MS).then(
        () => [],
        (error) => [String(error)],
      ),
    );
    this.counts.drains += 1;
  }

  async #keepCalling(random: SeededRandom): Promise<void> {
    while (this.#isCalling) {
      const { up } = this.#hosts;
      if (up.length > 0) {
        await this.#call(random.pick(up), random.weighted({ append: 20, read: 20, delete: 1 }), random.pick(KEYS));
      }
      // Groups hibernate between calls.
      await sleep(random.between(0, 100));
    }
  }

  async #call(host: HostProcess, type: ListInput['type'], key: string): Promise<boolean> {
    this.#callCount += 1;
    const input: ListInput = type === 'append' ? { type, key, item: `<${this.#callCount}>` } : { type, key };
    const operation = this.history.invoke(host.id, input);
    const outcome = await host.rpc
      .call('call', { ...input, usesLease: this.#callCount % 2 === 0 }, COMMAND_TIMEOUT_MS)
      .catch((error: unknown) => {
        if (error instanceof RpcError || this.#hosts.isUp(host)) {
          throw error;
        }
        return { type: 'unknown' } as const;
      });
    this.counts[outcome.type] += 1;
    if (outcome.type === 'ok') {
      operation.ok(outcome.output);
    } else if (outcome.type === 'failed') {
      operation.fail();
    }
    return outcome.type === 'ok';
  }

  async #writeEveryGroup(): Promise<void> {
    await Promise.all(KEYS.map((key) => this.#untilOk(this.#random.pick(this.#hosts.up), 'append', key)));
  }

  #untilOk(host: HostProcess, type: ListInput['type'], key: string): Promise<void> {
    return this.#until(async () => ((await this.#call(host, type, key)) ? [] : [`${type} ${key} fails on ${host.id}`]));
  }

  async #reports(): Promise<HostReport[]> {
    const reports = await Promise.all(this.#hosts.up.map(({ rpc }) => rpc.call('report', null, COMMAND_TIMEOUT_MS)));
    for (const replica of reports.flatMap(({ moved }) => moved)) {
      this.counts.moves = this.#moved.add(replica).size;
    }
    return reports;
  }

  async #until(findProblems: () => Promise<readonly string[]>): Promise<void> {
    const endMs = performance.now() + HEAL_LIMIT_MS;
    for (let problems = await findProblems(); problems.length > 0; problems = await findProblems()) {
      if (performance.now() > endMs) {
        throw new LivenessError(problems.join('; '));
      }
      await sleep(100);
    }
  }
}

/** In the end, every group hibernates with equal logs on exactly the hosts that the catalogue lists. */
function problemsIn(reports: readonly HostReport[]): string[] {
  const problems = reports.flatMap(({ stored, listed, awakeCount, moveCount }) => {
    const isSettled =
      awakeCount + moveCount === 0 && isDeepStrictEqual(new Set(Object.keys(stored).map(Number)), new Set(listed));
    return isSettled ? [] : `a host has ${JSON.stringify({ stored, listed, awakeCount, moveCount })}`;
  });
  for (const group of new Set(reports.flatMap(({ listed }) => listed))) {
    const ends = reports.flatMap(({ stored }) => stored[group] ?? []);
    if (ends.length !== REPLICATION_FACTOR || new Set(ends).size > 1) {
      problems.push(`the logs of group ${group} end at ${ends.join(', ')}`);
    }
  }
  return problems;
}
