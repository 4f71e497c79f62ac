/**
 * The workload `watches`: every node and every client watches the digest of the state, which names its position in the
 * log. Each result must be that of a later position than the last, and in the end every watcher must have the final one.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { sleep } from '../../../packages/consensus/src/base/retry.ts';
import type { LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import type { Watch } from '../../../packages/consensus/src/node/methods/watch.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import type { SimCluster } from '../cluster/sim-cluster.ts';
import type { SettledCall } from '../observation/client-call.ts';
import { HEALED_LIMITS, LivenessFailure } from '../run/healed-phase.ts';
import { LOST_CLIENT } from '../run/sim-options.ts';
import { timeUnitMs } from '../settings.ts';
import { Tally } from '../tally.ts';
import type { ClientCalls } from './client-calls.ts';
import { KnownAddresses } from './known-addresses.ts';
import { DIGEST_QUERY, digestOfNode, type RemoteClient, SLOW_QUERY_MS } from './remote-client.ts';

export interface WatchersDeps {
  readonly cluster: SimCluster;
  readonly random: SeededRandom;
  readonly history: readonly SettledCall[];
  readonly onViolation: (message: string) => void;
}

interface Watcher {
  /** The ID of its node or client. */
  readonly id: number;
  readonly process: SimProcess;
  readonly start: () => Watch<number>;
  digest: number | null;
  resultCount: number;
  /** Used only for a client. */
  readonly known: KnownAddresses;
}

const SITUATIONS = [
  'watch failed before its first result',
  'watch skipped a result',
  'watch of a node continued under a new leader',
  'watch of a client continued under a new leader',
] as const;
const RETRIED_READ = 'final read retried after BUSY';

/** Under steady writes, each client adds this many slow queries, and each watch must get `RESULTS_MIN` results. */
const SLOW_QUERIES = 8;
const RESULTS_MIN = 4;
/** Longer than a client's poll takes to time out. */
const PROGRESS_MS = 15_000;

export class Watchers {
  readonly situations: Tally<(typeof SITUATIONS)[number]> = new Tally(SITUATIONS);
  readonly exemptions: Tally<typeof LOST_CLIENT | typeof RETRIED_READ> = new Tally([LOST_CLIENT, RETRIED_READ]);
  readonly #deps: WatchersDeps;
  readonly #watchers: Watcher[] = [];
  readonly #clients: RemoteClient[] = [];

  constructor(deps: WatchersDeps) {
    this.#deps = deps;
  }

  /** Makes every process of a node watch from its start. */
  watchOnNodes(): void {
    const { cluster, random } = this.#deps;
    const { onUp } = cluster;
    cluster.onUp = (simNode) => {
      onUp(simNode);
      const { id, node, process } = simNode;
      if (node !== null && process !== null) {
        const isNamed = random.chance(0.5);
        this.#add(id, process, () =>
          isNamed ? node.watchQuery(DIGEST_QUERY) : node.watch(() => digestOfNode(simNode)),
        );
      }
    };
  }

  addClient(remote: RemoteClient): void {
    const { id, process, client } = remote;
    this.#clients.push(remote);
    this.#add(id, process, () => client.watchQuery(DIGEST_QUERY));
  }

  /** After a write, all watchers may read at once. Allows and counts a retry if they can reach `maxPendingReads`. */
  allowRetryOfRead({ limit }: SettledCall): boolean {
    const { maxPendingReads = Number.POSITIVE_INFINITY } = this.#deps.cluster.settings.config;
    const running = this.#watchers.filter(({ process }) => process.isAlive);
    const isAllowed = limit === 'maxPendingReads' && running.length >= maxPendingReads;
    this.exemptions.count(RETRIED_READ, isAllowed);
    return isAllowed;
  }

  /** Call it after the last write. @throws LivenessFailure */
  async checkFinal(): Promise<void> {
    const { cluster } = this.#deps;
    const final = this.#digestAt(cluster.board.committed.lastIndex);
    const members = [...(cluster.membership()?.nodes.keys() ?? [])];
    // A node that was removed receives no entries, and a client is lost if it had no contact since the members changed.
    const isBehind = ({ id, process, digest, known }: Watcher): boolean =>
      process.isAlive &&
      digest !== final &&
      (cluster.has(id) ? members.includes(id) : known.includesAny(this.#memberAddresses));
    // A client's poll of a node that has vanished takes 10 s to time out.
    const endMs = cluster.timeline.nowMs + 30_000 + HEALED_LIMITS.serve * timeUnitMs(cluster.settings);
    while (this.#watchers.some(isBehind)) {
      if (cluster.timeline.nowMs > endMs) {
        const ids = this.#watchers.filter(isBehind).map(({ id }) => id);
        throw new LivenessFailure('watches reach the latest result', `not on ${ids.join(', ')}\n${cluster.describe()}`);
      }
      await cluster.after(timeUnitMs(cluster.settings));
    }
    for (const { id, digest } of this.#watchers) {
      this.exemptions.count(LOST_CLIENT, !cluster.has(id) && digest !== final);
    }
  }

  /**
   * Call it after `checkFinal`. Each client that is in contact adds watches of queries that take CPU time, and every watch
   * must get results while the writes continue.
   * @throws LivenessFailure
   */
  async checkProgress(calls: Pick<ClientCalls, 'write'>): Promise<void> {
    const { cluster } = this.#deps;
    const final = this.#digestAt(cluster.board.committed.lastIndex);
    const isCurrent = ({ process, digest }: Watcher): boolean => process.isAlive && digest === final;
    const members = cluster.membership()?.nodes;
    const served = this.#watchers.filter((each) => isCurrent(each) && (!cluster.has(each.id) || members?.has(each.id)));
    for (const { id, process, client } of this.#clients.filter((each) => served.some(({ id }) => id === each.id))) {
      for (let variant = 1; variant <= SLOW_QUERIES; variant += 1) {
        served.push(
          this.#add(id, process, () => client.watchQuery({ ...DIGEST_QUERY, value: id * SLOW_QUERIES + variant })),
        );
      }
    }
    const goals = new Map(served.map((each) => [each, each.resultCount + RESULTS_MIN]));
    const starved = (): Watcher[] => served.filter((each) => each.resultCount < (goals.get(each) ?? 0));
    const unitMs = timeUnitMs(cluster.settings);
    const endMs = cluster.timeline.nowMs + PROGRESS_MS + HEALED_LIMITS.serve * unitMs;
    const plan = { client: 0, timeoutMs: HEALED_LIMITS.serve * unitMs, abortAfterMs: null };
    for (let value = 1; starved().length > 0; value += 1) {
      if (cluster.timeline.nowMs > endMs) {
        throw new LivenessFailure('watches progress under steady writes', `not on ${starved().map(({ id }) => id)}`);
      }
      const leader = cluster.leader();
      const request = { operation: 'set', key: 'rz', value, expected: null, padding: 0 } as const;
      await Promise.all([leader && calls.write(leader, request, plan), cluster.after(SLOW_QUERY_MS)]);
    }
  }

  #add(id: number, process: SimProcess, start: Watcher['start']): Watcher {
    const endpoints = Array.from({ length: this.#deps.cluster.settings.nodes }, (_, position) =>
      addressOf(position + 1),
    );
    const watcher = { id, process, start, digest: null, resultCount: 0, known: new KnownAddresses(endpoints) };
    this.#watchers.push(watcher);
    process.io(() => void this.#run(watcher));
    return watcher;
  }

  /** Starts the watch again if it could not get its first result, or if its consumer has left. */
  async #run(watcher: Watcher): Promise<void> {
    const { cluster } = this.#deps;
    for (;;) {
      watcher.digest = null;
      try {
        await this.#follow(watcher);
      } catch (error) {
        const code = ConsensusError.is(error) ? error.code : null;
        this.situations.count('watch failed before its first result', watcher.digest === null);
        if (code === null || (watcher.digest !== null && code !== 'FATAL')) {
          cluster.fail({ message: `the watch on ${watcher.id} failed: ${Object(error)['stack']}`, isInvariant: false });
        }
      }
      await sleep(watcher.process, timeUnitMs(cluster.settings) / 2);
    }
  }

  async #follow(watcher: Watcher): Promise<void> {
    const { cluster, random, history, onViolation } = this.#deps;
    const { committed } = cluster.board;
    const acknowledged = history.flatMap(({ input, outcome }) =>
      input.type === 'write' && outcome === 'ok' ? (committed.indexOf(input.request.callId) ?? 0) : [],
    );
    let position = acknowledged.reduce((a, b) => Math.max(a, b), 0);
    for await (const digest of watcher.start()) {
      cluster.trace.line(watcher.id, `WATCH yields ${digest}`);
      const from = position;
      while (position <= committed.lastIndex && this.#digestAt(position) !== digest) {
        position += 1;
      }
      if (watcher.process.isAlive && (position > committed.lastIndex || digest === watcher.digest)) {
        onViolation(`the watch on ${watcher.id} yielded ${digest}, which is no new result at index ${from} or later`);
      }
      if (watcher.digest !== null) {
        this.#countSituations(watcher, from, position);
      }
      watcher.digest = digest;
      watcher.resultCount += 1;
      watcher.known.onResult(cluster.timeline.nowMs, this.#memberAddresses);
      if (random.chance(0.01)) {
        return;
      }
      await (random.chance(0.1) && sleep(watcher.process, random.between(0, timeUnitMs(cluster.settings))));
    }
  }

  #countSituations({ id, digest }: Watcher, from: LogIndex, to: LogIndex): void {
    const { cluster } = this.#deps;
    const [before, after] = [from, to].map((index) => cluster.board.committed.at(index)?.entry.logId.term);
    const owner = cluster.has(id) ? 'node' : 'client';
    this.situations.count(`watch of a ${owner} continued under a new leader`, from > 0 && before !== after);
    this.situations.count('watch skipped a result', this.#digestAt(to - 1) !== digest);
  }

  /** The addresses of the members that are up. */
  get #memberAddresses(): readonly string[] {
    const { cluster } = this.#deps;
    const members = cluster.membership()?.nodes;
    return cluster.upNodes().flatMap(({ id, address }) => (members?.get(id)?.addr === address ? address : []));
  }

  #digestAt(index: LogIndex): number {
    return (this.#deps.cluster.board.committed.at(index)?.digest ?? 0) >>> 0;
  }
}
