/**
 * Runs one seed of the workload `group-reverts`. All hosts but one are reverted to an earlier copy of their volumes, so
 * the catalogue gets a second history, in which new groups have the IDs of old ones. The remaining host then returns.
 * Every item names the key to which it was written, and must never appear under another.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import { type Kind, type MemoryCalls, memoryKind } from '../../../packages/groups/src/index.ts';
import {
  copyVolumes,
  savedReplicas,
  startAll,
  stopAll,
  storeAsVersion6,
  type Volumes,
} from '../../../packages/groups/test/support/reverts.ts';
import { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type SimOptions, type SimResult, scriptedResult, type Verdict } from '../run/sim-options.ts';
import { ScriptedFaults } from '../schedule/scripted-faults.ts';
import { Tally } from '../tally.ts';
import { Trace } from '../trace.ts';

type CartKinds = { readonly cart: Kind<string[], MemoryCalls<string, string[], null, string[]>> };

const CONFIG = {
  electionTimeoutMinMs: 120,
  electionTimeoutMaxMs: 240,
  heartbeatIntervalMs: 40,
  rpcTimeoutMs: 400,
  snapshotTimeoutMs: 600,
  proposeTimeoutMs: 1500,
  handoverTimeoutMs: 400,
};

const LIMIT = { timeoutMs: 600 };
const CALL_INTERVAL_MS = 15;
const REPAIR_LIMIT_MS = 60_000;

const SITUATIONS = [
  'ID given to another key',
  'stored at cluster version 6',
  'returned with the first history',
  'led with the first history',
  'returned with an old catalogue',
  'catalogue replaced',
  'loss accepted',
  'replica saved',
] as const;

export async function runRevertSeed(options: SimOptions): Promise<SimResult> {
  const random = new SeededRandom(`revert-seed-${options.seed}`);
  let nowMs = (): number => 0;
  const faults = new ScriptedFaults(options.schedule, () => nowMs());
  const hosts = await TestHosts.start({
    kinds: cartKinds((key, items) => run.checkKey(key, items, 'a replica')),
    seed: options.seed,
    hostCount: random.pick([3, 3, 4]),
    hibernateAfterMs: random.pick([50, 300]),
    config: CONFIG,
  });
  nowMs = () => hosts.nowMs;
  const run: RevertRun = new RevertRun(options, hosts, random, faults);
  return await run.run();
}

/** `onItems` is called with the state of a replica after each request and query. */
function cartKinds(onItems: (key: string, items: readonly string[]) => void): CartKinds {
  return {
    cart: {
      instantiate(host, replica) {
        const itemsOf = (items: readonly string[]): string[] => {
          onItems(replica.key, items);
          return [...items];
        };
        return memoryKind({
          initialState: (): string[] => [],
          apply(items, item: string) {
            items.push(item);
            return itemsOf(items);
          },
          query: (items, _query: null) => itemsOf(items),
        }).instantiate(host, replica);
      },
    },
  };
}

class RevertRun {
  readonly #options: SimOptions;
  readonly #hosts: TestHosts<CartKinds>;
  readonly #random: SeededRandom;
  readonly #trace: Trace;
  readonly #faults: ScriptedFaults;
  readonly #situations = new Tally(SITUATIONS);
  readonly #counts = { ok: 0, failed: 0, unknown: 0 };
  /** The host that is not reverted. */
  readonly #kept: NodeId;
  readonly #oldKeys: readonly string[];
  readonly #newKeys: readonly string[];
  /** The acknowledged items of the second history. */
  readonly #acknowledged: string[] = [];
  #itemCount = 0;
  #failure: Verdict | null = null;

  constructor(options: SimOptions, hosts: TestHosts<CartKinds>, random: SeededRandom, faults: ScriptedFaults) {
    this.#faults = faults;
    this.#options = options;
    this.#hosts = hosts;
    this.#random = random;
    this.#trace = new Trace(() => hosts.nowMs, options.trace ?? null);
    this.#kept = hosts.ids.length;
    this.#oldKeys = Array.from({ length: 8 }, (_, index) => `old${index}`);
    this.#newKeys = Array.from({ length: random.pick([6, 20, 20]) }, (_, index) => `new${index}`);
  }

  /** The oracle for the key. */
  checkKey(key: string, items: readonly string[], where: string): void {
    const foreign = items.find((item) => keyOf(item) !== key);
    if (foreign !== undefined) {
      this.#fail('safety', 'a group has only its own data', `${where} of ${key} has the item ${foreign}`);
    }
  }

  async run(): Promise<SimResult> {
    const hosts = this.#hosts;
    await stopAll(hosts);
    const copies = new Map(hosts.ids.map((id) => [id, copyVolumes(hosts, id)]));
    const oldIds = await this.#firstHistory();
    const stored = [...hosts.host(this.#kept).parts.log.groups()];
    await stopAll(hosts);
    const reusedIds = await this.#secondHistory(copies, oldIds);
    const keptCopy = copies.get(this.#kept);
    if (keptCopy !== undefined) {
      await this.#bringBack(keptCopy);
    }
    await this.#audit(stored.filter((id) => reusedIds.includes(id)));
    const counts = { ...this.#counts, starts: 3 * hosts.ids.length, committed: this.#counts.ok, terms: 0 };
    return scriptedResult(this.#options, this.#failure, {
      atMs: hosts.nowMs,
      hash: this.#trace.hash,
      nodes: hosts.ids.length,
      schedule: this.#faults.items,
      counts: { ...counts, memberships: 1 },
      situations: this.#situations.counts,
      exemptions: {},
    });
  }

  /** Resolves with the IDs of its groups. */
  async #firstHistory(): Promise<number[]> {
    const hosts = this.#hosts;
    await startAll(hosts, hosts.ids);
    if (this.#faults.occurs('data of version 6', this.#random.chance(0.4))) {
      this.#situations.count('stored at cluster version 6');
      storeAsVersion6(hosts);
    }
    for (const key of [...this.#oldKeys, ...this.#oldKeys]) {
      await hosts.run(this.#call(this.#kept, key, 'write'));
    }
    await this.#raiseTerm(hosts.ids);
    await hosts.advance(this.#random.pick([300, 1000]));
    return [...hosts.host(this.#kept).parts.catalogue.state.groups.keys()];
  }

  /** Resolves with those of `oldIds` that it has given to new groups. */
  async #secondHistory(copies: ReadonlyMap<NodeId, Volumes>, oldIds: readonly number[]): Promise<number[]> {
    const hosts = this.#hosts;
    const reverted = hosts.ids.filter((id) => id !== this.#kept);
    this.#log(`REVERT ${reverted}`);
    for (const id of reverted) {
      copies.get(id)?.revertCatalogue();
      copies.get(id)?.revertGroups();
    }
    await startAll(hosts, reverted);
    await this.#raiseTerm(reverted);
    for (const key of this.#newKeys) {
      await hosts.run(this.#call(1, key, 'write'));
    }
    await hosts.advance(this.#random.pick([0, 1000]));
    const reused = oldIds.filter((id) => hosts.host(1).parts.catalogue.state.groups.has(id));
    this.#situations.count('ID given to another key', reused.length > 0);
    return reused;
  }

  /** May restart the hosts. The history with the higher term wins the election when the remaining host returns. */
  async #raiseTerm(ids: readonly NodeId[]): Promise<void> {
    if (this.#random.chance(0.4)) {
      await stopAll(this.#hosts);
      await startAll(this.#hosts, ids);
    }
  }

  /** Starts the remaining host while callers use all hosts, and then does what an operator would do for it. */
  async #bringBack({ revertCatalogue }: Volumes): Promise<void> {
    const [hosts, kept] = [this.#hosts, this.#kept];
    const hasOwnHistory = this.#faults.occurs('return with the first history', this.#random.chance(0.6));
    if (hasOwnHistory) {
      this.#situations.count('returned with the first history');
      await this.#startKept();
    }
    if (hasOwnHistory && this.#isKeptUp && this.#divergedHosts.length === 0) {
      this.#log('REPLACE the catalogue');
      const replacing = hosts.host(1).node.replaceState({ from: 1, to: [kept] }, { timeoutMs: 5000 });
      const isReplaced = await hosts.run(replacing.then(() => true).catch((error) => this.#onError('replace', error)));
      if (isReplaced) {
        this.#situations.count('catalogue replaced');
        return await this.#keepCalling();
      }
    }
    this.#situations.count('returned with an old catalogue');
    hosts.crash(kept, false);
    revertCatalogue();
    await this.#restartDiverged();
    await this.#startKept();
  }

  /** A host whose committed entries a leader has contradicted does not lead until it is restarted. */
  async #restartDiverged(): Promise<void> {
    const hosts = this.#hosts;
    const diverged = this.#divergedHosts;
    this.#situations.count('led with the first history', diverged.length > 0);
    for (const id of diverged) {
      this.#log(`RESTART ${id}`);
      await hosts.stop(id);
    }
    await startAll(hosts, diverged);
  }

  /** The host may refuse to start, or stop, because the majority has lost entries that it has committed. */
  async #startKept(): Promise<void> {
    const hosts = this.#hosts;
    this.#log(`START ${this.#kept}`);
    hosts.launch(this.#kept, {}, hosts.ids).catch((error: unknown) => this.#onError('start', error));
    await this.#keepCalling();
  }

  async #keepCalling(): Promise<void> {
    const [hosts, random] = [this.#hosts, this.#random];
    for (const endMs = hosts.nowMs + random.pick([600, 1500]); hosts.nowMs < endMs;) {
      const { id } = random.pick(hosts.running);
      // Only the remaining host knows the old keys. On the others, a write to one would create a new group.
      const key = random.pick(id === this.#kept && random.chance(0.5) ? this.#oldKeys : this.#newKeys);
      void this.#call(id, key, random.pick(['write', 'linearizable', 'stale'] as const));
      await hosts.advance(CALL_INTERVAL_MS);
    }
    await hosts.advance(LIMIT.timeoutMs);
  }

  async #call(id: NodeId, key: string, type: 'write' | 'linearizable' | 'stale'): Promise<string[] | null> {
    const cart = this.#hosts.host(id).group('cart', key);
    this.#itemCount += 1;
    const item = `${key}:${this.#itemCount}`;
    try {
      const items = await (type === 'write'
        ? cart.propose(item, LIMIT)
        : cart.query(null, { ...LIMIT, consistency: type }));
      this.#log(`${type} of ${key} on host ${id}: ${items}`);
      this.#counts.ok += 1;
      this.checkKey(key, items, `a response of host ${id} for the group`);
      if (type === 'write' && this.#newKeys.includes(key) && id !== this.#kept) {
        this.#acknowledged.push(item);
      }
      return items;
    } catch (error) {
      this.#counts[Object(error)['retry'] === 'unsafe' ? 'unknown' : 'failed'] += 1;
      return this.#onError(`${type} of ${key} on host ${id}`, error);
    }
  }

  async #awaitRepair(displaced: readonly number[]): Promise<void> {
    const settle = (): Promise<boolean> =>
      this.#hosts.time.wait(REPAIR_LIMIT_MS, () => !this.#isKeptUp || this.#isRepaired);
    let isSettled = await settle();
    const marked = this.#hostsWithLossMark(displaced);
    if (!isSettled && marked.length > 0) {
      await this.#acceptLosses(marked);
      isSettled = await settle();
    }
    if (!isSettled) {
      this.#fail('liveness', 'a replica of another key is replaced', `host ${this.#kept} lacks replicas`);
    }
  }

  /**
   * Entries of the first history can reveal the revert to the reverted hosts, whose replicas then vote only in unanimous
   * elections. The remaining host cannot complete such an election if it has stored another group under the ID.
   */
  async #acceptLosses(ids: readonly NodeId[]): Promise<void> {
    const hosts = this.#hosts;
    this.#situations.count('loss accepted');
    for (const id of ids) {
      this.#log(`ACCEPT the loss on ${id}`);
      const accepting = hosts.host(id).node.acceptLogLoss();
      await hosts.run(accepting.catch((error: unknown) => this.#onError('accept', error)));
    }
  }

  /** @param displaced - The IDs of new groups under which the remaining host had stored old ones. */
  async #audit(displaced: readonly number[]): Promise<void> {
    const hosts = this.#hosts;
    if (this.#failure === null) {
      await this.#awaitRepair(displaced);
    }
    if (this.#isKeptUp) {
      const saved = await savedReplicas(hosts, this.#kept);
      const { log } = hosts.host(this.#kept).parts;
      const isNew = (id: number): boolean => log.summary(id)?.instanceId !== String(id);
      const lost = displaced.find((id) => !saved.has(id) && isNew(id));
      this.#situations.count('replica saved', saved.size > 0);
      if (lost !== undefined) {
        this.#fail('safety', 'a replica of another key is saved', `host ${this.#kept} has erased replica ${lost}`);
      }
    }
    for (const key of this.#newKeys) {
      const items = await hosts.run(
        hosts
          .host(1)
          .group('cart', key)
          .query(null)
          .catch(() => null),
      );
      const missing = this.#acknowledged.find((item) => keyOf(item) === key && items?.includes(item) !== true);
      if (missing !== undefined) {
        const outcome = items === null ? 'liveness' : 'safety';
        this.#fail(outcome, 'the second history keeps its writes', `${key} does not return ${missing}`);
      }
    }
  }

  get #isKeptUp(): boolean {
    return this.#hosts.running.some(({ id, signal }) => id === this.#kept && !signal.aborted);
  }

  /** True if no move is due, and the remaining host stores each replica that is assigned to it, and no other. */
  get #isRepaired(): boolean {
    const { groups, moves } = this.#hosts.host(1).parts.catalogue.state;
    const { log, repair } = this.#hosts.host(this.#kept).parts;
    const areIntact = [...groups.values()].every(({ replicas }) => replicas.every(({ isCorrupt }) => !isCorrupt));
    const hasOnlyListed = [...log.groups()].every((id) => groups.has(id));
    return areIntact && hasOnlyListed && moves.size === 0 && repair.unrepaired().length === 0;
  }

  /** The reverted hosts that report `LOG_DIVERGED`. */
  get #divergedHosts(): NodeId[] {
    return this.#hosts.running
      .filter(({ id }) => id !== this.#kept)
      .filter(({ node }) => node.health().reasons.some(({ code }) => code === 'LOG_DIVERGED'))
      .map(({ id }) => id);
  }

  /** Returns the reverted hosts that may have lost writes of one of these groups. */
  #hostsWithLossMark(groups: readonly number[]): NodeId[] {
    return this.#hosts.running
      .filter(({ id }) => id !== this.#kept)
      .filter(({ parts: { log } }) => groups.some((id) => log.summary(id)?.hasLossMark))
      .map(({ id }) => id);
  }

  #onError(action: string, error: unknown): null {
    this.#log(`${action}: ${String(error)}`);
    if (!ConsensusError.is(error)) {
      this.#fail('crash', 'nothing is thrown', `${action}: ${String(error)}`);
    }
    return null;
  }

  #fail(outcome: Verdict['outcome'], property: string, message: string): void {
    this.#log(`FAILURE ${message}`);
    this.#failure ??= { outcome, property, message };
  }

  #log(text: string): void {
    const { logLines } = this.#hosts;
    while (this.#trace.isOn && logLines.length > 0) {
      this.#trace.line(null, `LOG ${logLines.shift()}`);
    }
    this.#trace.note(0, 0);
    this.#trace.line(null, text);
  }
}

function keyOf(item: string): string {
  return item.slice(0, item.indexOf(':'));
}
